package backup

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"math"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// scriptedRoute describes how the attempts on one route behave.
type scriptedRoute struct {
	attemptDuration time.Duration
	err             error
	reportsProgress bool
}

// scriptedUpload is a hedgedUpload in which the first byte of a node ID selects a route.
type scriptedUpload struct {
	script   []scriptedRoute
	attempts atomic.Int64
}

func (u *scriptedUpload) routes() (ids []ring.NodeID) {
	for i := range u.script {
		ids = append(ids, ring.NodeID{byte(i)})
	}
	return ids
}

func (u *scriptedUpload) attempt(ctx context.Context, via ring.NodeID, progressed chan struct{}) error {
	u.attempts.Add(1)
	r := u.script[via[0]]
	for range r.attemptDuration / time.Second {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Second):
		}
		if r.reportsProgress {
			workers.Notify(progressed)
		}
	}
	return r.err
}

func (*scriptedUpload) onStall() {}

func TestHedgedUpload(t *testing.T) {
	const s, never = time.Second, time.Hour
	denied, busy := errors.New("denied"), errors.New("busy")
	taken := history.ErrNameTaken
	for name, test := range map[string]struct {
		routes         []scriptedRoute // the first is the direct route
		overdue        time.Duration
		winner         byte
		took           time.Duration
		err, directErr error
		attempts       int
	}{
		"direct": {routes: []scriptedRoute{{attemptDuration: s}, {}}, took: s, attempts: 1},
		"slow but moving": {
			routes: []scriptedRoute{{attemptDuration: 9 * s, reportsProgress: true}, {}}, took: 9 * s, attempts: 1,
		},
		"error": {
			routes: []scriptedRoute{{err: denied}, {attemptDuration: s}},
			winner: 1, took: s, directErr: denied, attempts: 2,
		},
		"hang": {
			routes: []scriptedRoute{{attemptDuration: never}, {}}, winner: 1,
			took: 2 * s, directErr: errStalled, attempts: 2,
		},
		"two hang": {
			routes: []scriptedRoute{{attemptDuration: never}, {attemptDuration: never}, {}},
			winner: 2, took: 4 * s, directErr: errStalled, attempts: 3,
		},
		"direct overtakes": {
			routes: []scriptedRoute{{attemptDuration: 3 * s}, {attemptDuration: 3 * s}}, took: 3 * s, attempts: 2,
		},
		"name taken": {
			routes: []scriptedRoute{{attemptDuration: never}, {err: taken}, {}}, took: 2 * s, err: taken, attempts: 2,
		},
		"overdue": {
			routes:  []scriptedRoute{{attemptDuration: 9 * s, reportsProgress: true}, {}},
			overdue: 4 * s, winner: 1, took: 4 * s, directErr: errStalled, attempts: 2,
		},
		"all fail": {routes: []scriptedRoute{{err: denied}, {err: busy}}, err: denied, directErr: denied, attempts: 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start, upload := time.Now(), &scriptedUpload{script: test.routes}
				got := requestHedger{self: ring.NodeID{0}, stallTimeout: 2 * s,
					hedgeDelay: test.overdue}.run(t.Context(), upload)
				attempts := int(upload.attempts.Load())
				if got.winningRoute[0] != test.winner || !errors.Is(got.err, test.err) ||
					!errors.Is(got.directErr, test.directErr) ||
					time.Since(start) != test.took || attempts != test.attempts {
					t.Errorf("%+v after %v and %d attempts, want %+v", got, time.Since(start), attempts, test)
				}
			})
		})
	}
}

func TestOrderRoutes(t *testing.T) {
	ids := func(numbers ...byte) (out []ring.NodeID) {
		for _, n := range numbers {
			out = append(out, ring.NodeID{n})
		}
		return out
	}
	for _, test := range []struct {
		candidates, want []ring.NodeID
		at               int
		stalled          bool
	}{
		{want: ids(9)},
		{stalled: true, want: ids(9)},
		{candidates: ids(1, 2, 3, 4, 5), at: 3, want: ids(9, 4, 5, 1)},
		{candidates: ids(1, 2), at: 2, stalled: true, want: ids(1, 9, 2)},
	} {
		if got := orderRoutes(ring.NodeID{9}, test.candidates, test.at, test.stalled); !slices.Equal(got, test.want) {
			t.Errorf("%+v: got %v", test, got)
		}
	}
}

func TestProxiedObjectNames(t *testing.T) {
	sender, at := ring.NodeID{1}, archive.BoundaryBefore(time.Unix(1e9, 0))
	name := func(kind archive.Kind, node ring.NodeID) string {
		return archive.Name{Kind: kind, Node: node, SeqNum: 1, From: at, End: at}.String()
	}
	own := name(archive.KindLog, sender)
	for name, valid := range map[string]bool{
		own:                                   true,
		name(archive.KindFullBackup, sender):  true,
		archive.MetadataName{At: at}.String(): true,
		name(archive.KindLog, ring.NodeID{2}): false,
		"../" + own:                           false,
		archive.MarkerName:                    false,
		"note/keep-x":                         false,
		"":                                    false,
	} {
		if _, err := proxiedObject(sender, &peerpb.UploadObject{Name: name}); (err == nil) != valid {
			t.Errorf("%q: %v", name, err)
		}
	}
	if _, err := proxiedObject(sender,
		&peerpb.UploadObject{Name: own, BlockSizes: []uint32{math.MaxUint32}}); err == nil {
		t.Error("a block of 4 GiB was accepted")
	}
}

// TestProxyReadsObjectInChunks reads an object of several chunks as a proxy does.
func TestProxyReadsObjectInChunks(t *testing.T) {
	data := make([]byte, 2*maxProxyChunkBytes+5)
	_, _ = rand.Read(data) // never fails
	sender := &Uploader{opts: new(Options)}
	proxy := ring.NodeID{1}
	number, remove := sender.transfers.add(proxy, 7, plaintextObject{
		blockSizes: []int{5, 2 * maxProxyChunkBytes}, blocks: bytes.NewReader(data),
	})
	read := func(from ring.NodeID, size int) ([]byte, error) {
		peers := peersFunc(func(
			_ context.Context, _ ring.NodeID, req *peerpb.PeerRequest,
		) (*peerpb.PeerReply, error) {
			reply, err := sender.ReadObject(from, req.GetReadObject())
			if len(reply.GetData()) > maxProxyChunkBytes {
				t.Errorf("a reply has %d bytes", len(reply.GetData()))
			}
			return &peerpb.PeerReply{Body: &peerpb.PeerReply_ReadObject{ReadObject: reply}}, err
		})
		blocks := &remoteBlockReader{ctx: t.Context(), peers: peers, transferNumber: number}
		return io.ReadAll(io.NewSectionReader(blocks, 0, int64(size)))
	}
	if got, err := read(proxy, len(data)); err != nil || !bytes.Equal(got, data) {
		t.Errorf("read %d of %d bytes: %v", len(got), len(data), err)
	}
	if _, err := read(proxy, len(data)+1); err == nil {
		t.Error("a read past the end succeeded")
	}
	if _, err := read(ring.NodeID{2}, 1); err == nil {
		t.Error("another node read the object")
	}
	remove()
	if _, err := read(proxy, 1); err == nil {
		t.Error("a canceled transfer is still readable")
	}
}
