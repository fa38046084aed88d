package causal

import (
	"bytes"
	"reflect"
	"testing"
)

// lockedStates returns an item in each kind of transaction state.
func lockedStates() (states []State) {
	base := ApplyRegisterWrite(State{}, Dot{1, 10}, Write{RequestID: RequestID{1}, Value: []byte("old")}, 0).
		WithBallot(Ballot{1, 1})
	for _, w := range []*PendingWrite{nil, {Tombstone: true, FencingToken: 3}, {Value: []byte("new"), ExpiresAt: 99}} {
		locked := AcquireLock(base, Dot{2, 20}, &Lock{Record: [16]byte{7}, Attempt: RequestID{2}, Pending: w})
		states = append(states, locked, ReleaseLock(locked, 30), ApplyLock(locked, Dot{3, 30}).WithBallot(Ballot{2, 1}))
	}
	return states
}

func TestLockEncoding(t *testing.T) {
	for i, s := range lockedStates() {
		b := AppendState(nil, s)
		got, err := DecodeState(b)
		if err != nil || len(b) != s.Size() || !reflect.DeepEqual(got.Transaction(), s.Transaction()) ||
			!bytes.Equal(got.Versions[0].Value, s.Versions[0].Value) {
			t.Errorf("state %d: decoded %+v, %v from %d bytes (Size %d)", i, got, err, len(b), s.Size())
		}
		for n := range b {
			if _, err := DecodeState(b[:n]); err == nil {
				t.Errorf("state %d: decoded a prefix of %d bytes", i, n)
			}
		}
		if want := []HLC{20, 30, 30}[i%3]; s.MaxHLC() != want {
			t.Errorf("state %d: MaxHLC = %d, want %d", i, s.MaxHLC(), want)
		}
	}
}
