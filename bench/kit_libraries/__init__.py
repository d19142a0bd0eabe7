"""Runs the CRDT test kit on published JavaScript libraries with known bugs."""
