package client_test

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

type directReadHandler = func(context.Context, *pb.OwnRequest) (*pb.OwnReply, error)

// leafOwners returns a handler for all owners. The item comes with the leaf hash ofItem, and a request
// for a digest gets the hash ofOthers, where 0 stands for none. secondRound handles the requests that
// want no hash.
func leafOwners(ofItem, ofOthers byte, secondRound directReadHandler) directReadHandler {
	return func(ctx context.Context, r *pb.OwnRequest) (*pb.OwnReply, error) {
		if !r.GetWantsLeafHash() {
			return secondRound(ctx, r)
		}
		reply := directReadReply(r, 1, 1000, 2000)
		switch {
		case r.GetDigestOnly() && ofOthers != 0:
			reply.Digest, reply.LeafHash = nil, bytes.Repeat([]byte{ofOthers}, 16)
		case !r.GetDigestOnly() && ofItem != 0:
			reply.LeafHash = bytes.Repeat([]byte{ofItem}, 16)
		}
		return reply, nil
	}
}

func TestDirectReadWithLeafHashes(t *testing.T) {
	digestAt := func(digest byte, millis int64) directReadHandler {
		return func(_ context.Context, r *pb.OwnRequest) (*pb.OwnReply, error) {
			return directReadReply(r, digest, millis, 0), nil
		}
	}
	hashAgain := func(context.Context, *pb.OwnRequest) (*pb.OwnReply, error) {
		return &pb.OwnReply{LeafHash: bytes.Repeat([]byte{2}, 16)}, nil
	}
	for name, test := range map[string]struct {
		handler directReadHandler
		want    string
		rounds  int32
	}{
		"equal leaves":               {leafOwners(1, 1, nil), clientCoordinated, 1},
		"digests in place of hashes": {leafOwners(1, 0, nil), clientCoordinated, 1},
		"an item without a hash":     {leafOwners(0, 1, digestAt(1, 1000)), clientCoordinated, 2},
		"another neighbor":           {leafOwners(1, 2, digestAt(1, 1000)), clientCoordinated, 2},
		"another version":            {leafOwners(1, 2, digestAt(2, 1000)), nodeCoordinated, 2},
		"expiry between the rounds":  {leafOwners(1, 2, digestAt(1, 2000)), nodeCoordinated, 2},
		"a rejected second round":    {leafOwners(1, 2, rejectDirectRead), nodeCoordinated, 2},
		"an unanswered second round": {leafOwners(1, 2, hangDirectRead), nodeCoordinated, 2},
		"a hash in the second round": {leafOwners(1, 2, hashAgain), nodeCoordinated, 2},
	} {
		t.Run(name, func(t *testing.T) {
			for _, owners := range []int32{2, 3} {
				synctest.Test(t, func(t *testing.T) {
					nodes := startDirectReadCluster(t)
					c := nodes.openClient(t)
					nodes.setHandler(test.handler, 0, 1, 2)
					begun := time.Now()
					got := getValue(t, c, client.R(client.Replicas(int(owners))))
					if took := time.Since(begun); got != test.want || took > time.Second {
						t.Errorf("R=%d: served %s after %v, want %s", owners, got, took, test.want)
					}
					// A failed call cancels the others of its round, possibly before they are sent.
					synctest.Wait()
					_, copies, digests := nodes.requestCounts(t)
					most := test.rounds * (owners - 1)
					if copies != 1 || digests > most || digests <= most-(owners-1) {
						t.Errorf("R=%d: read %d copies and %d digests, want %d rounds", owners, copies, digests, test.rounds)
					}
				})
			}
		})
	}
}
