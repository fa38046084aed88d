package quota

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Footprint is the space that one replica of a bucket takes, in uncompressed bytes.
type Footprint struct{ Items, Indexes uint64 }

// SizeUse compares a size with a bucket's quota, or with a limit that an administrator has set.
type SizeUse struct {
	UsedBytes, MaxBytes uint64
	// Pattern is the pattern of the limit, or empty for the bucket's own quota.
	Pattern string
	// IsTotal is true if UsedBytes is the size of all buckets that match Pattern.
	IsTotal bool
	// ItemsOnly is true for a quota of release 0.5, which covers neither indexes nor streams.
	ItemsOnly bool
}

// Ratio returns the part of the quota that is used.
func (u SizeUse) Ratio() float64 { return float64(u.UsedBytes) / float64(u.MaxBytes) }

func (u SizeUse) isReached() bool { return u.UsedBytes >= u.MaxBytes }

// Ledger decides what counts toward each quota and limit. It is immutable.
type Ledger struct {
	snap        *metadata.Snapshot
	footprints  map[uint64]Footprint // by bucket ID
	streamBytes map[string]uint64    // by table name
	totalBytes  map[string]uint64    // by pattern
}

// NewLedger returns the ledger for the given footprints, by bucket ID. It retains the map.
func NewLedger(snap *metadata.Snapshot, footprints map[uint64]Footprint) *Ledger {
	l := &Ledger{snap, footprints, map[string]uint64{}, map[string]uint64{}}
	for id, f := range footprints {
		b, ok := snap.BucketByID(id)
		if !ok {
			continue
		}
		// A log outlives its table by a day. If it did not count by name, dropping and creating the
		// table would free the quota but not the disk.
		if b.ChargedTo != b.Name {
			l.streamBytes[b.ChargedTo] += f.Items
		}
		_, totals := snap.LimitsFor(b.ChargedTo)
		for _, limit := range totals {
			l.totalBytes[limit.GetPattern()] += f.Items + f.Indexes
		}
	}
	return l
}

// Contributors returns the IDs of the buckets whose footprints a Ledger needs to describe the named ones.
func Contributors(snap *metadata.Snapshot, names []string) (ids []uint64) {
	isNamed, isShared := map[string]bool{}, map[*pb.BucketLimit]bool{}
	for _, name := range names {
		isNamed[name] = true
		_, totals := snap.LimitsFor(name)
		for _, limit := range totals {
			isShared[limit] = true
		}
	}
	sharesTotal := func(b *metadata.Bucket) bool {
		_, totals := snap.LimitsFor(b.ChargedTo)
		return slices.ContainsFunc(totals, func(l *pb.BucketLimit) bool { return isShared[l] })
	}
	for _, b := range snap.Buckets() {
		if isNamed[b.Name] || isNamed[b.ChargedTo] || len(isShared) > 0 && sharesTotal(b) {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

// StreamBytes returns the size of the stream logs that count toward a bucket name.
func (l *Ledger) StreamBytes(name string) uint64 { return l.streamBytes[name] }

// uses returns the use of each quota and limit that applies to a bucket.
func (l *Ledger) uses(bucketID uint64) (uses []SizeUse) {
	b, ok := l.snap.BucketByID(bucketID)
	if !ok || b.IsBookkeeping() {
		return nil
	}
	f := l.footprints[b.ID]
	size := f.Items + f.Indexes + l.streamBytes[b.Name]
	each, totals := l.snap.LimitsFor(b.Name)
	if each != nil {
		uses = append(uses, SizeUse{UsedBytes: size, MaxBytes: each.GetMaxBytes(), Pattern: each.GetPattern()})
	}
	for _, t := range totals {
		uses = append(uses, SizeUse{
			UsedBytes: l.totalBytes[t.GetPattern()], MaxBytes: t.GetTotalBytes(), Pattern: t.GetPattern(), IsTotal: true,
		})
	}
	switch {
	case b.MaxBytes == 0:
		return uses
	case b.MaxBytesCoversAll:
		return append(uses, SizeUse{UsedBytes: size, MaxBytes: b.MaxBytes})
	}
	return append(uses, SizeUse{UsedBytes: f.Items, MaxBytes: b.MaxBytes, ItemsOnly: true})
}

// Tightest returns the quota or limit of a bucket that is closest to being reached, if any applies.
func (l *Ledger) Tightest(bucketID uint64) (_ SizeUse, ok bool) {
	uses := l.uses(bucketID)
	if len(uses) == 0 {
		return SizeUse{}, false
	}
	return slices.MaxFunc(uses, func(a, b SizeUse) int {
		return cmp.Or(cmp.Compare(a.Ratio(), b.Ratio()), cmp.Compare(b.MaxBytes, a.MaxBytes))
	}), true
}

// fault returns the error for a write to b, which has reached u.
func (l *Ledger) fault(b *metadata.Bucket, u SizeUse) error {
	size := fmt.Sprintf("%d bytes", u.UsedBytes)
	switch indexes, streams := l.footprints[b.ID].Indexes, l.streamBytes[b.Name]; {
	case u.IsTotal:
		size += " together with the other buckets that share its limit,"
	case !u.ItemsOnly && indexes+streams > 0:
		size += fmt.Sprintf(" (%d in indexes and %d in streams)", indexes, streams)
	}
	details := map[string]string{
		"bucket": b.Name, "size": strconv.FormatUint(u.UsedBytes, 10), "quota": strconv.FormatUint(u.MaxBytes, 10),
	}
	remedy := "raise the quota"
	if u.Pattern != "" {
		details["pattern"] = u.Pattern
		remedy = "ask an administrator to raise the limit for " + rpcerr.QuoteTruncated(u.Pattern)
	}
	return &rpcerr.Fault{
		Code: codes.ResourceExhausted, Reason: pb.Reason_REASON_BUCKET_QUOTA, Metadata: details,
		Message: fmt.Sprintf("bucket %s holds %s and has reached its quota of %s; delete items or %s",
			rpcerr.QuoteTruncated(b.Name), size, config.Bytes(u.MaxBytes), remedy),
	}
}
