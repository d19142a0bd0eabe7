"""Stock clients that keep their connections open, and the real servers that they use."""
