package backup

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// eventLog is a Consumer that records its calls.
type eventLog struct{ strings.Builder }

func (l *eventLog) Reserve(size int) (func(), error) {
	fmt.Fprintf(l, "reserve %d MiB, ", size>>20)
	return func() { l.WriteString("release") }, nil
}

func (l *eventLog) Send(items []*peerpb.RangeItem) error {
	fmt.Fprintf(l, "send %d, ", len(items))
	return nil
}

func TestWatchReservesMemoryBeforeItReads(t *testing.T) {
	const size = 3 << 20
	for olderPeer, want := range map[bool]string{false: "reserve 3 MiB, read, send 1, release", true: "read, send 1, "} {
		var events eventLog
		feed := serviceWithoutArchive(t, new(time.Now())).Feed
		feed.opts.Peers = peersFunc(func(
			_ context.Context, _ ring.NodeID, req *peerpb.PeerRequest,
		) (*peerpb.PeerReply, error) {
			reply := &peerpb.ReadChangesReply{Next: &peerpb.SpoolPosition{}, End: 1, More: true, NextItemBytes: size}
			if limit := req.GetReadChanges().GetMaxItemBytes(); olderPeer || limit == 0 || limit >= size {
				events.WriteString("read, ")
				reply = &peerpb.ReadChangesReply{Next: &peerpb.SpoolPosition{File: 1}, Items: []*peerpb.RangeItem{{State: make([]byte, size)}}}
			}
			return &peerpb.PeerReply{Body: &peerpb.PeerReply_ReadChanges{ReadChanges: reply}}, nil
		})
		err := feed.Watch(1, nil, 0, &events).readSpool(t.Context(), testNodeID(2), new(watchSource))
		if err != nil || events.String() != want {
			t.Errorf("got %q and %v, want %q", events.String(), err, want)
		}
	}
}
