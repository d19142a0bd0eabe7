"""The image and the chart, installed into whole clusters as in the install guide.

``testbed/install/stock/`` has the clients and servers that keep connections open. Their pods and
the node agents are installed once, so their tests run last. Each pytest worker has its own set of
clusters, and the release check uses two if the machine has four cores.
"""
