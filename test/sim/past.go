package sim

import (
	"context"
	"log/slog"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/restore"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/check/past"
)

// pastChecker counts the items that were both restored and read directly from the archive.
const pastChecker = "reads of the past"

// comparePastReads checks that reading the archive directly gives the items of a restored bucket.
func (r *run) comparePastReads(b restoredBucket) error {
	ctx := context.Background()
	var addrs []string
	for _, i := range r.in.survivingNodes() {
		addrs = append(addrs, r.c.members[i].cfg.ClientAddr)
	}
	db, err := client.Open(ctx, addrs, r.c.clientOptions(0)...)
	if err != nil {
		return err
	}
	defer db.Close()
	restore := past.Restore{
		Client: db, Archive: r.c.archive.Store(), Key: archive.Key{7},
		Request: client.RestoreRequest{Bucket: b.source, At: b.at, To: b.GetName()},
	}
	for _, key := range r.keysOf(b.source) {
		restore.OtherKeys = append(restore.OtherKeys, client.NewKey(key.Partition, key.Sort))
	}
	numItems, err := restore.Compare(ctx)
	r.coverage.Judge(pastChecker, numItems)
	if err != nil {
		return err
	}
	return r.countPartialListing(ctx, b)
}

// countPartialListing records whether the restore of b is planned without listing the whole log.
func (r *run) countPartialListing(ctx context.Context, b restoredBucket) error {
	req := &pb.RestoreBucketRequest{Bucket: b.source}
	if !b.at.IsZero() {
		req.AtMs = b.at.UnixMilli()
	}
	reader := restore.NewReader(r.c.archive.Store(), archive.Key{7}, slog.New(slog.DiscardHandler))
	_, snapshot, err := reader.OpenSnapshot(ctx, req)
	if err == nil && snapshot.Cut.History().SkipsLog() {
		r.coverage.Reach(pathPartialListing, 1)
	}
	return err
}
