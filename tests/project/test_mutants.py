"""Mutation tests: disabling any marked rule must fail a test. Run with ``make mutants``."""

import ast
import os
import subprocess
import sys

import pytest

from tests.support.mutation import ROOT, marked, mutated

SET, OWN, REMOTE, TRANSFER = (
    "crdt/test_origin_set",
    "replicator/gossip/origins/test_own_origin",
    "replicator/gossip/origins/test_remote_origin",
    "replicator/gossip/origins/test_transfer",
)
SIGNATURES, START, GUARD, VIEW = (
    "replicator/gossip/protocol/test_signatures",
    "replicator/gossip/replication/test_startup",
    "replicator/failover/routing/test_withdrawals",
    "replicator/failover/controllers/test_remote_view",
)
INVALIDATIONS = (
    "local service/skip",
    "unparsed slice/always",
    "combination/never",
    "pod addresses/skip",
    "planned slice/skip",
    "remote read/always",
    "exports/last",
    "own slices/skip",
    "node index/skip",
    "held route/skip",
    "pulled route/skip",
    "overlap/skip",
    "local spec/never",
    "own objects/always",
    "probe targets/skip",
    "xds resource/skip",
)
MUTANTS = {
    # merge and stamps
    "merge/never": "crdt/test_lww_set::merge_is_commutative",
    "stamps/last": "crdt/test_stamp_clock::stamps_increment_while_the_wall_clock_is_frozen",
    "stamps/first": "crdt/test_stamp_clock::stamps_increment_while_the_wall_clock_is_frozen",
    "ceiling/last": "crdt/test_stamp_clock"
    "::a_restart_from_the_durable_ceiling_never_reuses_a_stamp",
    "unchanged/never": f"{OWN}::unchanged_value_gets_no_new_stamp",
    "root/skip": "crdt/test_digest::the_incremental_root_equals_the_rebuilt_root_after_any_changes",
    # C1 to C13
    "C1/never": f"{SET}::advance_rejects_stamps_that_do_not_increase",
    "durable/skip": "replicator/agent/test_publisher"
    "::a_batch_is_not_sent_until_the_journal_has_stored_it",
    "C2/never": f"{SET}::a_chunk_after_a_gap_is_rejected_and_not_staged",
    "C3/last": f"{OWN}::previous_state_is_served_while_a_signed_batch_awaits_publication",
    "C4/last": f"{OWN}::previous_state_is_served_while_a_signed_batch_awaits_publication",
    "C4 head/last": "replicator/gossip/replication/test_sending"
    "::bulk_transfer_is_sent_one_bounded_chunk_per_pull",
    "C5 reached/first": f"{SET}::committing_an_incomplete_transfer_raises_gap_error",
    "C5 reached/last": f"{SET}::committing_an_incomplete_transfer_raises_gap_error",
    "C5 root/first": f"{SET}::a_head_that_does_not_match_the_entries_is_not_committed",
    "C5 root/last": f"{SET}::a_head_that_does_not_match_the_entries_is_not_committed",
    "forward/never": f"{SET}"
    "::committing_a_head_at_or_before_the_committed_version_raises_stale_error",
    "C6/last": "replicator/gossip/replication/test_resuming"
    "::partial_transfer_of_a_newer_head_is_not_resumed_from_an_older_one",
    "C7/first": f"{SET}::an_empty_replica_cannot_reach_any_head_by_delta",
    "C7/last": f"{SET}::a_delta_may_start_at_the_floor_but_not_below_it",
    "C7 sender/last": f"{TRANSFER}::peer_below_the_floor_gets_a_snapshot",
    "C8/never": f"{SET}::an_old_delta_replayed_after_the_floor_advanced_inserts_nothing",
    "C9/never": "replicator/gossip/replication/test_replica"
    "::restarted_agent_does_not_relay_until_its_view_is_current",
    "C10 base/last": f"{SET}::a_base_that_does_not_match_the_replica_requires_a_snapshot",
    "C10 root/always": f"{SET}::a_base_that_does_not_match_the_replica_requires_a_snapshot",
    "C10 epoch/last": f"{OWN}::higher_epoch_takes_effect_only_with_the_next_batch",
    "C11/never": f"{REMOTE}::stored_origin_is_restored_only_if_it_matches_its_head",
    "C11 torn/skip": "replicator/agent/test_recorder"
    "::the_whole_origin_is_rewritten_after_a_failed_write",
    "C11 discarded/skip": "replicator/agent/test_recorder"
    "::the_journal_is_whole_again_after_a_hang_that_discarded_the_backlog",
    "C12/always": f"{START}::agent_without_state_waits_for_every_peer_or_thirty_seconds",
    "C13/never": f"{OWN}::moving_the_floor_publishes_a_new_head_and_drops_tombstones",
    # authorization
    "owner/never": "replicator/gossip/replication/test_malicious_peers"
    "::transfer_with_an_element_of_another_cluster_is_rejected",
    "operator/skip": "replicator/gossip/replication/test_decisions"
    "::decision_forged_by_a_member_has_no_effect",
    "signed/skip": f"{REMOTE}::a_head_with_any_changed_field_is_not_committed",
    "signature/skip": f"{SIGNATURES}::changing_any_field_of_a_head_fails_verification",
    "signer/never": f"{SIGNATURES}::head_signed_with_another_clusters_key_is_rejected",
    "validity/never": f"{SIGNATURES}::certificate_validity_is_checked_with_one_day_of_tolerance",
    "succession/never": "security/test_key_rotation"
    "::superseded_expired_or_revoked_key_cannot_change_replicated_endpoints",
    "refused/never": "security/test_key_rotation"
    "::revoked_key_cannot_evade_revocation_by_signature_malleability",
    "quota/skip": "security/test_quotas::replica_never_commits_state_that_exceeds_the_quota",
    # withdrawal of endpoints
    "silence/always": f"{GUARD}::withdrawal_is_held_only_after_the_cluster_was_silent",
    "silence/never": f"{GUARD}::withdrawal_is_held_if_total_or_over_half_and_at_least_the_minimum",
    "current/always": f"{START}::view_is_current_after_syncing_with_two_peers_or_all_or_a_timeout",
    "heard/last": f"{VIEW}"
    "::a_clusters_slices_are_not_deletable_after_a_restart_until_it_reconnects",
    "confirmed/first": f"{VIEW}"
    "::an_unknown_cluster_counts_as_a_member_until_the_agent_has_caught_up_with_peers",
    "mass/first": f"{GUARD}::withdrawal_is_held_if_total_or_over_half_and_at_least_the_minimum",
    "mass/last": f"{GUARD}::withdrawal_is_held_if_total_or_over_half_and_at_least_the_minimum",
    "targets/skip": "replicator/failover/probing/test_reader"
    "::targets_after_many_changes_equal_those_of_a_first_read",
    **dict.fromkeys(
        INVALIDATIONS,
        "explorer/test_recomputed::each_cache_equals_its_recomputation_after_its_inputs_change",
    ),
}
"""Rule and change (see ``tests/support/mutation.py``): the test that must fail then."""


def place(test: str) -> tuple[str, str]:
    """File and name of a test."""
    file, _, name = test.partition("::")
    return f"tests/{file}.py", f"test_{name}"


def run(tests: list[str], **environment: str) -> subprocess.CompletedProcess[str]:
    """Run tests in a process of their own."""
    options = ["-x", "-q", "--tb=short", "-p", "no:randomly", "-p", "no:cacheprovider"]
    options += ["--hypothesis-profile=mutants", "-p", "tests.support.mutation"]
    names = ["::".join(place(test)) for test in tests]
    return subprocess.run(
        [sys.executable, "-m", "pytest", *options, *names],
        cwd=ROOT,
        env={**os.environ, "CI": "1", **environment},
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.extended
def test_each_marked_rule_has_a_mutant_that_changes_code_and_names_an_existing_test() -> None:
    rules = marked()
    assert {mutant.partition("/")[0] for mutant in MUTANTS} == rules.keys()
    for mutant, test in MUTANTS.items():
        rule, _, how = mutant.partition("/")
        path, line = rules[rule]
        source = path.read_text("utf-8")
        assert ast.dump(mutated(source, line, how)) != ast.dump(ast.parse(source)), mutant
        file, name = place(test)
        assert f"def {name}(" in (ROOT / file).read_text("utf-8"), test


@pytest.mark.slow
def test_the_mutation_tests_pass_without_a_mutant() -> None:
    done = run(sorted(set(MUTANTS.values())))
    assert done.returncode == 0, done.stdout


@pytest.mark.covers("P50")
@pytest.mark.slow
@pytest.mark.parametrize("mutant", MUTANTS)
def test_each_mutant_makes_its_assigned_test_fail(mutant: str) -> None:
    done = run([MUTANTS[mutant]], MUTANT=mutant)
    assert done.returncode == 1, done.stdout + done.stderr
