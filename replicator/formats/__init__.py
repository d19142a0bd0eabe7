"""The JSON formats that the API and the file commands share. No I/O."""
