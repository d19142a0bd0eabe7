"""An agent that publishes but fetches no remote state, so that thirty fit on one machine."""

from unittest.mock import patch

from replicator.cli.main import main
from replicator.gossip.replication.replica import Replica

if __name__ == "__main__":
    with patch.object(Replica, "_advertised", lambda *_: []):
        raise SystemExit(main())
