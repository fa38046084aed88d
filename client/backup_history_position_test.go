package client

import (
	"slices"
	"testing"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TestHistoryResumesAfterAnyReply breaks a stream after each reply in turn. The item's bucket is replaced in the
// fourth second, which therefore has two entries.
func TestHistoryResumesAfterAnyReply(t *testing.T) {
	entry := func(change ItemChange, second int64) *pb.HistoryResponse {
		return &pb.HistoryResponse{Entry: &pb.HistoryEntry{Change: string(change), AtMs: 1000 * second}}
	}
	changes := []*pb.HistoryResponse{
		entry(ItemWritten, 2), entry(ItemBucketDropped, 4), entry(ItemWritten, 4), entry(ItemDeleted, 5),
	}
	serve := func(request *pb.HistoryRequest) []*pb.HistoryResponse {
		from := max(request.GetFromMs(), 1000)
		replies := []*pb.HistoryResponse{
			{Notice: &pb.HistoryNotice{Kind: "gap", FromMs: from, ToMs: 9000}}, entry(ItemState, from/1000),
		}
		for _, change := range changes {
			if change.Entry.AtMs > from {
				replies = append(replies, change)
			}
		}
		return append(replies, &pb.HistoryResponse{UntilMs: 9000})
	}
	original := new(pb.HistoryRequest)
	read := func(limits ...int) (events []string) {
		var p historyPosition
		for _, limit := range limits {
			replies := serve(p.resume(original))
			for _, reply := range replies[:min(limit, len(replies))] {
				if p.advance(reply) {
					events = append(events, reply.String())
				}
			}
			if limit >= len(replies) {
				break
			}
		}
		return events
	}
	all := len(serve(original))
	for first := range all {
		for second := range all {
			if got, want := read(first, second, all), read(all); !slices.Equal(got, want) {
				t.Errorf("breaks after %d and %d replies: got %q, want %q", first, second, got, want)
			}
		}
	}
}

func TestHistoryGivesUpWithoutProgress(t *testing.T) {
	var p historyPosition
	bytesByStream := []uint64{10, 10, 5, 20, 20, 20, 20}
	for i, bytes := range bytesByStream {
		p.resume(new(pb.HistoryRequest))
		p.advance(&pb.HistoryResponse{BytesRead: bytes})
		if want := i == len(bytesByStream)-1; p.isStuck() != want {
			t.Errorf("after stream %d: stuck is %v, want %v", i, !want, want)
		}
	}
}
