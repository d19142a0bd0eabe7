"""Real databases with a member in each cluster, and clients that write to them."""
