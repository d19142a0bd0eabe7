"""Terminal output and kubectl access, shared by the CLI and the lab."""
