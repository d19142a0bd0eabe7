"""Runs a test on a modelled clusterset of any size."""

import inspect
from functools import wraps

from testbed.world.clusterset import Layout, play


def on_clusters(number, **layout):
    """Give an asynchronous test a ``Clusterset`` as its first argument."""

    def decorate(story):
        @wraps(story)
        def test(tmp_path, **arguments):
            play(lambda world: story(world, **arguments), tmp_path, Layout(number, **layout))

        first, *others = inspect.signature(story).parameters.values()
        test.__signature__ = inspect.Signature([first.replace(name="tmp_path"), *others])
        del test.__wrapped__
        return test

    return decorate
