"""Three modelled clusters around production agents. Nothing here opens a socket.

In the model, a full pod drops further SYNs, probes included, but never slows down or crashes.
Clients resend a SYN after 1 s and 3 s. They also hold a direct connection to each ready remote pod,
which is checked only for unjustified resets. The model has no UDP, headless clients, directory
mode, stale policies other than the default, overlapping leaders or kube-proxy delay, and its
standby probes but takes no part in the election.
"""
