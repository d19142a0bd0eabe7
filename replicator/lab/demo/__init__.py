"""A local demo in which up to five regions serve requests and fail over."""
