"""The data path beyond EndpointSlices: node ports, open connections, xDS and MTU tests."""
