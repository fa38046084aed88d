package activity

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestBucketEventsDoNotEvictFailures(t *testing.T) {
	r := NewRecorder("n1", "v", time.Now)
	r.RecordPeerState("n2", membership.Dead)
	for i := range 3 * maxEvents {
		r.RecordBucketEvent("\xff", fmt.Sprint(i), strings.Repeat("ü", maxMessageBytes), false)
	}
	var m Merger
	m.Add(&peerpb.ReadActivityReply{Events: r.Events(""), BucketEvents: r.BucketEvents()})
	m.Add(&peerpb.ReadActivityReply{BucketEvents: r.BucketEvents()})
	m.Add(&peerpb.ReadActivityReply{Resources: &pb.NodeResources{Name: "old"}})
	got := m.BucketEvents([]string{"dead"})
	if len(m.Response().Events) != 2 || len(r.BucketEvents().Events) != maxEvents || len(got.Events) != maxEvents ||
		got.Events[0].Bucket != fmt.Sprint(3*maxEvents-1) || !slices.Equal(got.Missing, []string{"dead", "old"}) {
		t.Errorf("got the events %v and %v", m.Response().Events, got)
	}
	if data, err := proto.Marshal(got.Events[0]); err != nil || len(data) > maxMessageBytes+50 {
		t.Errorf("an event has %d bytes: %v", len(data), err)
	}
}

func TestRetryReplacesOnlyItsInterruptedAttempt(t *testing.T) {
	r := NewRecorder("n1", "v", time.Now)
	for _, e := range []string{"ann b drop ?", "ann b drop ?", "ann c drop ?", "ann b create", "bob b drop ?", "ann b drop ?", "ann b drop"} {
		f := strings.Fields(e)
		r.RecordBucketEvent(f[0], f[1], f[2], len(f) > 3)
	}
	var got []string
	for _, e := range slices.Backward(r.BucketEvents().Events) {
		got = append(got, fmt.Sprintf("%s %s %s %v", e.User, e.Bucket, e.Change, e.Uncertain))
	}
	want := []string{"ann b drop true", "ann c drop true", "ann b create false", "bob b drop true", "ann b drop false"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
