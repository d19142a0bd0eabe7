package main

import (
	"os/exec"
	"path/filepath"
	"testing"
)

// The argument of --replay, from the report of a merge that overwrote newer sums.
const olderState = `{"replicas":2,"events":[["Do",0,"increment",[1],1],["Sync",0,1],["Do",0,"increment",[2],1]]}`

func TestAnOlderStateUndoesNoIncrement(t *testing.T) {
	adapter := filepath.Join(t.TempDir(), "adapter")
	run(t, "go", "build", "-o", adapter)
	run(t, "crdt-test", "--replay", olderState, "--", adapter)
}

func run(t *testing.T, program string, arguments ...string) {
	t.Helper()
	if output, err := exec.CommandContext(t.Context(), program, arguments...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", program, err, output)
	}
}
