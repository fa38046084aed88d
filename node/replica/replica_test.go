package replica

import (
	"bytes"
	"encoding/binary"
	"log/slog"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/deadspan"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/admission"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

func TestTokenBounds(t *testing.T) {
	keyAt := func(token uint64, more ...byte) []byte {
		return append(binary.BigEndian.AppendUint64(nil, token), more...)
	}
	for name, c := range map[string]struct {
		start, end  []byte
		first, last uint64
		ok          bool
	}{
		"everything":              {nil, nil, 0, math.MaxUint64, true},
		"one partition":           {keyAt(16), keyAt(32), 16, 31, true},
		"to the end of the ring":  {keyAt(16), nil, 16, math.MaxUint64, true},
		"within a token":          {keyAt(16, 1), keyAt(16, 1, 5), 16, 16, true},
		"to a key of another one": {keyAt(16, 1), keyAt(20, 1), 16, 20, true},
		"backwards":               {keyAt(17), keyAt(16, 1), 17, 16, false},
		"nothing":                 {keyAt(16), keyAt(16), 16, 15, false},
		"to the first token":      {nil, keyAt(0), 0, math.MaxUint64, false},
		"from no token":           {[]byte{1}, nil, 0, math.MaxUint64, false},
		"to no token":             {nil, []byte{1}, 0, math.MaxUint64, false},
		"to the empty key":        {nil, []byte{}, 0, math.MaxUint64, false},
		"the last token, to a key": {
			keyAt(math.MaxUint64), keyAt(math.MaxUint64, 9), math.MaxUint64, math.MaxUint64, true,
		},
	} {
		first, last, ok := tokenBounds(c.start, c.end)
		if ok != c.ok || ok && (uint64(first) != c.first || uint64(last) != c.last) {
			t.Errorf("%s: %x to %x, %v", name, first, last, ok)
		}
	}
}

type emptyCluster struct{ Cluster }

func (emptyCluster) Snapshot() *metadata.Snapshot { return &metadata.Snapshot{} }

func TestDecodeWriteChecksHintTarget(t *testing.T) {
	s := &Service{&Replicas{replica: &replica{cluster: emptyCluster{}}}}
	state := causal.State{Versions: []causal.Version{{Dot: causal.Dot{Actor: 1, HLC: 1}}}}
	for size, valid := range map[int]bool{0: true, 1: false, 15: false, 16: true, 17: false} {
		_, err := s.decodeWrite(&peerpb.PeerRequest{Body: &peerpb.PeerRequest_Write{Write: &peerpb.WriteState{
			Item: &pb.ItemAddress{BucketId: 1, PartitionKey: []byte("k")}, N: 3,
			State: causal.AppendState(nil, state), HintFor: make([]byte, size),
		}}})
		if (err == nil) != valid {
			t.Errorf("node ID of %d bytes: got %v, want valid=%t", size, err, valid)
		}
	}
}

func TestUndecodableStateIsLoggedOnce(t *testing.T) {
	var log bytes.Buffer
	s := &Service{&Replicas{log: slog.New(slog.NewTextHandler(&log, nil))}}
	for range 2 {
		if _, err := s.decodeWrittenState([]byte{0xdb, 0xdb}); err == nil {
			t.Error("an invalid state was decoded")
		}
	}
	if n := strings.Count(log.String(), "cannot be decoded"); n != 1 {
		t.Errorf("got %d log entries, want 1:\n%s", n, &log)
	}
}

type startingStatus struct{ admission.Status }

func (startingStatus) NotServingPeersReason() string { return "starting" }

func TestReadChecksKeyBeforeReadiness(t *testing.T) {
	gate := admission.New(admission.Options{Status: startingStatus{}, Now: time.Now, MaxInFlight: 1, MaxInFlightBytes: 1})
	s := &Service{&Replicas{replica: &replica{cluster: emptyCluster{}}, gate: gate}}
	for key, wantNotReady := range map[string]bool{"k": true, "": false} {
		_, err := s.parseReadKey(&peerpb.ReadState{Item: &pb.ItemAddress{BucketId: 1, PartitionKey: []byte(key)}})
		if err == nil || (rpcerr.From(err).Reason == pb.Reason_REASON_NOT_READY) != wantNotReady {
			t.Errorf("key %q: got %v, want an error with NOT_READY=%t", key, err, wantNotReady)
		}
	}
}

// A dead span that omits a linearizable tombstone passes for a vote on it; see storage.Watermarks.FinalUpTo.
func TestUnsettledTombstoneIsNotSkipped(t *testing.T) {
	deletedAt, threshold := causal.NewHLC(1000, 0), causal.NewHLC(100_000, 0)
	tombstone := causal.State{Versions: []causal.Version{{Dot: causal.Dot{Actor: 1, HLC: deletedAt}, Tombstone: true}}}.
		WithBallot(causal.Ballot{Number: uint64(deletedAt), Actor: 1})
	w := storage.Watermarks{LowWatermark: threshold, GCThreshold: threshold}
	for _, w.Settled = range []causal.HLC{0, deletedAt - 1, deletedAt} {
		opts := withLocalCutoff(&deadspan.Options{}, w, causal.Linear)
		isVote := w.Counts(tombstone.Ballot(), true)
		if _, isSkipped := deadspan.Summarize([]byte("k"), tombstone, !isVote, 0, opts.Cutoff); isSkipped != isVote {
			t.Errorf("settled up to %v: skipped = %t, want %t", w.Settled, isSkipped, isVote)
		}
	}
}
