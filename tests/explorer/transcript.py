"""Prints when the agents probe and write in some schedules, to compare two processes."""

import sys

from testbed.world.schedule import Schedule
from tests.explorer.generator import draw
from tests.explorer.runner import HISTORIES, play


def _transcribe(name):
    def note(world, *words):
        sys.stdout.write(f"{name} {world.clock.now:.6f} {' '.join(map(str, words))}\n")

    def listen(world):
        def stored(event, manifest):
            entries = manifest.get("endpoints") or ()
            states = [(one["addresses"], one["conditions"]["ready"]) for one in entries]
            note(world, event, manifest["kind"], manifest["metadata"]["name"], states)

        world.network.on_probe.append(lambda *probe: note(world, "probe", *probe))
        for cluster in world.clusters.values():
            cluster.store.watchers.append(stored)

    schedule = draw(int(name)) if name.isdigit() else Schedule.parse(HISTORIES[name].read_text())
    play(schedule, prepare=listen)


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        _transcribe(argument)
