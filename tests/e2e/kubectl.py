"""Runs kubectl and other programs against a control plane."""

import json
import shlex
import subprocess

from .chart import DEPLOY


def run(*command, given=None):
    done = subprocess.run(
        command, input=given, cwd=DEPLOY.parent, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def kubectl(arguments, given=None):
    return run("kubectl", *shlex.split(arguments), given=given and json.dumps(given))


def crd_state():
    kubectl("wait --for=condition=Established crds --all")
    return json.loads(kubectl("get crds -o json"))["items"]
