"""CPU time and peak memory of every command and HTTP route."""
