"""Runs three whole agents through random operations and faults, and judges what clients see.

``generator`` draws a ``schedule`` from a seed. ``runner`` plays it in the ``world``, a model of
three clusters around production agents. The ``oracle`` checks the failover guarantees of
docs/development/explorer.md against that model. ``minimizer`` shortens a failing schedule to
a file for ``histories``, each of which is a regression test.
"""
