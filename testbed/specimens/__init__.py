"""CRDTs with planted bugs, which the test kit must find."""
