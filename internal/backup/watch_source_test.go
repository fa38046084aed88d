package backup

import (
	"context"
	"crypto/rand"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/fake/metadatatest"
)

// liveMembers implements Members for a cluster in which all nodes respond and are named n2.
type liveMembers struct{}

func (liveMembers) Responsive(ring.NodeID) bool { return true }
func (liveMembers) GossipDead(ring.NodeID) bool { return false }
func (liveMembers) IsFirstLiveMember() bool     { return true }
func (liveMembers) Name(ring.NodeID) string     { return "n2" }

// peersFunc implements Peers.
type peersFunc func(context.Context, ring.NodeID, *peerpb.PeerRequest) (*peerpb.PeerReply, error)

func (f peersFunc) CallBulk(ctx context.Context, id ring.NodeID, req *peerpb.PeerRequest) (*peerpb.PeerReply, error) {
	return f(ctx, id, req)
}

func (f peersFunc) CallBackground(
	ctx context.Context, id ring.NodeID, req *peerpb.PeerRequest, _ time.Duration,
) (*peerpb.PeerReply, error) {
	return f(ctx, id, req)
}

// serviceWithoutArchive returns the service of node 1, whose clock is *now and whose peers are alive.
func serviceWithoutArchive(t *testing.T, now *time.Time) *Service {
	t.Helper()
	store, err := storage.Open(storage.Options{
		Dir: "data", FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	manager, err := metadata.New(metadata.Options{
		ID: testNodeID(1), Cluster: "test", ExpectedMembers: 1, IsBootstrapNode: true, Store: store, Rand: rand.Reader,
		Clock: metadatatest.Clock{}, Peers: metadatatest.OfflinePeers{},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { manager.Close() })
	return New(Options{
		Self: testNodeID(1), Store: store, Metadata: manager,
		Log: slog.New(slog.DiscardHandler), Members: liveMembers{},
		Now: func() time.Time { return *now },
	})
}

// A watch survives brief failures to read a node's changes, but ends with an error if they persist.
func TestWatchEndsWhenASourceKeepsFailing(t *testing.T) {
	timeout, broken := context.DeadlineExceeded, rpcerr.NotReady("the spool is unreadable")
	for name, c := range map[string]struct {
		departed bool
		// fails returns the error of the nth ReadChanges call. Successful replies always report
		// that more changes are available.
		fails func(n int) error
		want  pb.Reason // zero: the watch continues
	}{
		"departed":         {departed: true, want: pb.Reason_REASON_ARCHIVE},
		"always fails":     {fails: func(int) error { return broken }, want: pb.Reason_REASON_ARCHIVE},
		"always times out": {fails: func(int) error { return timeout }, want: pb.Reason_REASON_QUORUM_UNAVAILABLE},
		"slow but progressing": {fails: func(n int) error {
			if n%20 == 0 {
				return nil
			}
			return timeout
		}},
	} {
		t.Run(name, func(t *testing.T) {
			start := time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
			now, calls := start, 0
			feed := serviceWithoutArchive(t, &now).Feed
			feed.opts.Peers = peersFunc(func(
				context.Context, ring.NodeID, *peerpb.PeerRequest,
			) (*peerpb.PeerReply, error) {
				calls++
				if err := c.fails(calls); err != nil {
					return nil, err
				}
				reply := &peerpb.ReadChangesReply{Next: &peerpb.SpoolPosition{Block: uint32(calls)}, End: 1, More: true}
				return &peerpb.PeerReply{Body: &peerpb.PeerReply_ReadChanges{ReadChanges: reply}}, nil
			})
			s := &watchSource{emittedUntil: archive.BoundaryBefore(start)}
			w := feed.Watch(1, nil, s.emittedUntil, nil)
			var err error
			for ; err == nil && now.Sub(start) < 2*time.Minute; now = now.Add(time.Second) {
				var caughtUp bool
				if caughtUp, err = w.emitNodeChanges(t.Context(), testNodeID(2), s, !c.departed); caughtUp {
					t.Fatal("the source counts as fully read")
				}
			}
			switch took := now.Sub(start); {
			case c.want == 0 && err == nil:
			case err == nil:
				t.Errorf("no error after %v, want %v", took, c.want)
			case rpcerr.From(err).Reason != c.want || !strings.Contains(err.Error(), "n2"):
				t.Errorf("got %v (%v), want %v with the node's name", err, rpcerr.From(err).Reason, c.want)
			case took < 30*time.Second || took > 40*time.Second:
				t.Errorf("the watch ends after %v, want about 30 s", took)
			}
		})
	}
}

// If a watch cannot read the local node's spool, it falls back to the archive whenever that node
// has archived more changes, as it does for other members.
func TestWatchReadsLocalChangesFromArchive(t *testing.T) {
	now := time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	feed := serviceWithoutArchive(t, &now).Feed // it has no spool either
	read := archive.BoundaryBefore(now.Add(-time.Minute))
	feed.archiver.ledger.archivedUntil = archive.BoundaryBefore(now)
	s := &watchSource{emittedUntil: read, unresponsiveSince: now.Add(-archiveFallbackDelay), archivedAtLastRead: &read}
	if caughtUp, _ := feed.Watch(1, nil, read, nil).emitNodeChanges(t.Context(), feed.opts.Self, s, true); caughtUp {
		t.Error("the source counts as fully read, although it has unread changes")
	}
}

func TestWatchFailsIfLateChangesWerePruned(t *testing.T) {
	now := atSecond(200_000).Time()
	w := serviceWithoutArchive(t, &now).Feed.Watch(1, nil, 0, nil)
	st, err := store.Open(t.TempDir(), store.Options{})
	if err != nil {
		t.Fatal(err)
	}
	key, err := archive.NewKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	retained := archive.AppendCoverage(nil, archive.Spans{{From: atSecond(10), End: atSecond(200_000)}})
	if err := history.WriteNote(t.Context(), st, key, rand.Reader, archive.CoveragePrefix+"1", retained); err != nil {
		t.Fatal(err)
	}
	check := func(from int) error {
		return w.checkNotPruned(t.Context(), st, key, testNodeID(2), archive.Span{From: atSecond(from), End: atSecond(199_000)})
	}
	if err := check(10); err != nil {
		t.Errorf("an absence of two days with a complete log: %v", err)
	}
	if err := check(9); err == nil || rpcerr.From(err).Reason != pb.Reason_REASON_WATCH_TOO_OLD {
		t.Errorf("an absence whose start was pruned: %v, want WATCH_TOO_OLD", err)
	}
}
