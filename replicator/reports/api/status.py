"""The response of ``/v1/status``. :mod:`replicator.formats.status` has its parts."""

from replicator.formats.status import Status
from replicator.reports.diagnosis.findings import Finding


class AssessedStatus(Status):
    """The agent's status with findings and notices, most severe first."""

    findings: list[Finding]
    notices: list[Finding]
