package doctor

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/index"
	"github.com/starling-db/starling/internal/tools/humanize"
)

const (
	// Each listing of a bucket's indexes asks all nodes.
	maxConcurrentIndexListings = 8
	indexListingsTimeout       = 10 * time.Second
)

// bucketIndexes holds the indexes of a bucket with their counts, or the error of listing them.
type bucketIndexes struct {
	bucket  string
	indexes []client.Index
	err     error
}

// indexLister is the part of a client that lists indexes. The console's Cluster lacks it, which spares the
// nodes a listing per bucket whenever the Overview page is refreshed.
type indexLister interface {
	Indexes(bucket string) client.Indexes
}

// fetchIndexes lists the indexes of all buckets. It does nothing while a member is silent, because the
// listings would wait for that member and delay the more urgent findings.
func fetchIndexes(ctx context.Context, c Cluster, s *clusterState) (all []bucketIndexes) {
	lister, ok := c.(indexLister)
	if !ok || len(silentMembers(s.status)) > 0 {
		return nil
	}
	for _, b := range s.buckets {
		if len(b.Indexes) > 0 && !b.Restoring {
			all = append(all, bucketIndexes{bucket: b.Name})
		}
	}
	ctx, cancel := context.WithTimeout(ctx, indexListingsTimeout)
	defer cancel()
	var listings errgroup.Group
	listings.SetLimit(maxConcurrentIndexListings)
	for i := range all {
		listings.Go(func() error {
			all[i].indexes, all[i].err = lister.Indexes(all[i].bucket).List(ctx)
			return nil
		})
	}
	_ = listings.Wait() // each bucket keeps its own error
	return slices.DeleteFunc(all, func(b bucketIndexes) bool { return errors.Is(b.err, client.ErrUnknownBucket) })
}

// checkIndexOmissions names the indexes whose queries can omit matching items because of an earlier release.
func checkIndexOmissions(s *clusterState) (findings []Finding) {
	var unchecked []string
	for _, b := range s.indexes {
		if b.err != nil {
			unchecked = append(unchecked, humanize.Printable([]byte(b.bucket)))
		}
		for _, ix := range b.indexes {
			findings = append(findings, indexOmissionFindings(b.bucket, ix)...)
		}
	}
	if len(unchecked) > 0 {
		findings = append(findings, Finding{
			State: StateWarn, Message: "the indexes of " + joinNames(unchecked) + " could not be checked",
			Help: "to see the error, run starling index list BUCKET",
		})
	}
	return findings
}

func indexOmissionFindings(bucket string, ix client.Index) (findings []Finding) {
	if ix.Counts == nil {
		return nil // indexBuildFindings reports that the nodes are still reading the items
	}
	subject := "index " + ix.Name + " of bucket " + humanize.Printable([]byte(bucket))
	if n := ix.Counts.TooLarge + ix.Counts.TooManyElements; n > 0 {
		findings = append(findings, Finding{
			State: StateWarn,
			Message: subject + " omits about " + humanize.Plural(int(n), "item", "items") +
				" with long fields or many array elements on the nodes of release 0.8",
			Help: "upgrade those nodes, which then index the items",
		})
	}
	// The original rules take an array for a missing field, and a number such as ".5" for the wrong type.
	suspects := ix.Counts.WrongType
	if slices.ContainsFunc(ix.Fields, hasWildcard) {
		suspects += ix.Counts.MissingField
	}
	if ix.Legacy && suspects > 0 {
		findings = append(findings, Finding{
			State: StateWarn,
			Message: subject + " keeps the rules of release 0.3, which skip array elements and numbers such as .5, " +
				"and so may omit up to " + humanize.Plural(int(suspects), "item", "items"),
			Help: "create a new index on the same fields, switch your queries to it, and then run starling index drop " +
				quoteArgs(bucket, ix.Name),
		})
	}
	return findings
}

func hasWildcard(f client.IndexField) bool { return index.Field{Pointer: f.Pointer}.HasWildcard() }
