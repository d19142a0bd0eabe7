"""The steps that renew a certificate or a CA, as agents and ``doctor`` print them."""

_NEW_CA = "create a new CA with `replicator pki init DIR --clusterset NAME`"
ROTATE_CA = f"{_NEW_CA}, and trust both CAs during the rotation"
REPLACE_CA = (
    f"{_NEW_CA}, then replace the trust bundle and all certificates at once; "
    'see "Recover from an expired CA" in the certificates guide'
)
RENEW_INTERMEDIATE = "renew that CA at its issuer, then install a certificate with the new chain"


def renewal_commands(cluster: str, host: str = "HOST") -> str:
    """Return the commands that renew a cluster certificate from ``replicator init``."""
    return (
        f"in the directory that init created, run `rm {cluster}/tls.crt {cluster}/tls.key`, "
        f"`replicator pki issue {cluster} --ca ca --cluster {cluster} --host {host}` and, "
        f"on Kubernetes, `replicator join . --context {cluster}`; "
        "elsewhere, copy both files to the agent; "
        "with cert-manager or SPIRE, check that issuer instead"
    )
