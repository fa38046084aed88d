package client

import (
	"errors"
	"slices"
	"testing"
)

// A node of release 0.8 lists the missed nodes in a successful reply.
func TestSuccessWithMissedNodesIsUnknownOutcome(t *testing.T) {
	var reported []string
	opts := []CallOption{OnMissedNodes(func(names []string) { reported = names })}
	missed := []string{"n2", "n3"}
	if err := revocationResult(callSpec{}, opts, missed, nil); !errors.Is(err, ErrOutcomeUnknown) || !slices.Equal(reported, missed) {
		t.Errorf("got %v, and the nodes %v", err, reported)
	}
}
