"""Finds MTU black holes: paths that carry small packets and silently drop full-size ones.

``echo`` sends single packets and ``path_test`` draws a conclusion from them. ``pod_paths`` and
``peer_paths`` repeat their tests for the status document, and ``turns`` chooses the nodes. No
result affects routing.
"""
