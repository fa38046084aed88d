//go:build unix

package chaos

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/workload"
)

// writeItems stores new items through the client, and one through the binary.
func (s *composeFixture) writeItems(when string, n int) {
	s.Helper()
	for i := range n {
		key, value := fmt.Sprintf("%s-%d", when, i), fmt.Sprintf("value %d of %s", i, when)
		s.eventually("put "+key, func(ctx context.Context) error {
			_, err := s.client.Put(ctx, "default", client.NewKey(key, ""), []byte(value), client.Timeout(callTimeout))
			return err
		})
		s.wantValues[key] = value
	}
	key := when + "-by-hand"
	s.eventually("starling put", func(context.Context) error {
		_, err := s.runCLI("put", key, when)
		return err
	})
	s.wantValues[key] = when
}

// readAll reads every item through the client, and one through the binary.
func (s *composeFixture) readAll(when string, level client.Level) {
	s.Helper()
	s.eventually("read all, "+when, func(ctx context.Context) error {
		for key, want := range s.wantValues {
			got, err := s.client.Get(ctx, "default", client.NewKey(key, ""), client.R(level), client.Timeout(callTimeout))
			if err != nil {
				return fmt.Errorf("get %s: %w", key, err)
			}
			s.checkValue(when, key, want, got)
		}
		out, err := s.runCLI("get", "before-by-hand")
		if err == nil && out != "before" {
			s.Fatalf("%s: starling get printed %q", when, out)
		}
		return err
	})
}

// checkValue checks that every version of an item has the expected value. A retried put may have created
// duplicate siblings.
func (s *composeFixture) checkValue(when, key, want string, got *client.Result) {
	s.Helper()
	if len(got.Versions) == 0 {
		s.Fatalf("%s: %s is lost", when, key)
	}
	for _, v := range got.Versions {
		if string(v.Value) != want || v.Tombstone {
			s.Fatalf("%s: %s is %q, want %q", when, key, v.Value, want)
		}
	}
}

// readFromAllOwners reads every item from all its owners.
func (s *composeFixture) readFromAllOwners() {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), composeStepTimeout)
	defer cancel()
	for key, want := range s.wantValues {
		versions, err := workload.ReadFinalState(ctx, s.client, history.Key{Bucket: "default", Partition: key})
		s.must(err)
		if !slices.ContainsFunc(versions, func(v history.Version) bool { return v.Value == want }) {
			s.Errorf("%s: its owners have %v, want %q", key, versions, want)
		}
	}
}

// awaitHints waits until some node has hints for the two unavailable nodes. Without hints, the test
// would not exercise hinted handoff.
func (s *composeFixture) awaitHints() {
	s.Helper()
	s.eventually("hints are stored", func(ctx context.Context) error {
		h, err := s.client.Hints(ctx, client.Timeout(callTimeout))
		if err != nil {
			return err
		}
		for _, pending := range h.Hints {
			if pending.Items > 0 {
				return nil
			}
		}
		return errors.New("no node has hints")
	})
}
