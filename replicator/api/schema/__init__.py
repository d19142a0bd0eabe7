"""The JSON requests and responses of the operator API, from which OpenAPI is generated.

Timestamps, epochs and nanosecond times are decimal strings, because they exceed the precision of
JSON numbers. The class names are public, as schema names in the OpenAPI document.

The parts of the status are in :mod:`replicator.formats`, because diagnosis reads them too.
"""
