"""Three modelled clusters around production agents. Nothing here opens a socket."""
