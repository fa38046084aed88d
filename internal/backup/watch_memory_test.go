package backup

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// eventLog is a Consumer that records its calls.
type eventLog struct{ strings.Builder }

func (l *eventLog) Reserve(size int) (func(), error) {
	fmt.Fprintf(l, "reserve %d MiB, ", size>>20)
	return func() { l.WriteString("release") }, nil
}

func (l *eventLog) Send(items []*pb.RangeItem) error {
	fmt.Fprintf(l, "send %d, ", len(items))
	return nil
}

func TestWatchReservesMemoryBeforeItReads(t *testing.T) {
	const size = 3 << 20
	for olderPeer, want := range map[bool]string{false: "reserve 3 MiB, read, send 1, release", true: "read, send 1, "} {
		var events eventLog
		feed := serviceWithoutArchive(t, new(time.Now())).Feed
		feed.opts.Peers = peersFunc(func(_ context.Context, _ ring.NodeID, req *pb.PeerRequest) (*pb.PeerReply, error) {
			reply := &pb.ReadChangesReply{Next: &pb.SpoolPosition{}, End: 1, More: true, NextItemBytes: size}
			if limit := req.GetReadChanges().GetMaxItemBytes(); olderPeer || limit == 0 || limit >= size {
				events.WriteString("read, ")
				reply = &pb.ReadChangesReply{Next: &pb.SpoolPosition{File: 1}, Items: []*pb.RangeItem{{State: make([]byte, size)}}}
			}
			return &pb.PeerReply{Body: &pb.PeerReply_ReadChanges{ReadChanges: reply}}, nil
		})
		err := feed.Watch(1, nil, 0, &events).readSpool(t.Context(), testNodeID(2), new(watchSource))
		if err != nil || events.String() != want {
			t.Errorf("got %q and %v, want %q", events.String(), err, want)
		}
	}
}
