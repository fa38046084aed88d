package healing

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/starling-db/starling/node/topology/planner"
	"github.com/starling-db/starling/ring"
)

// FormerW is the W that a bucket had during or shortly before a failure of Member.
type FormerW struct {
	Member ring.NodeID `json:"member"`
	Bucket uint64      `json:"bucket"`
	W      int         `json:"w"`
}

// Compare orders entries by bucket, W and member.
func (f FormerW) Compare(o FormerW) int {
	return cmp.Or(cmp.Compare(f.Bucket, o.Bucket), cmp.Compare(f.W, o.W), bytes.Compare(f.Member[:], o.Member[:]))
}

// checkFormerWs is like checkLoss for the writes that were acknowledged before a bucket's W changed.
func (in *Input) checkFormerWs(dead []ring.NodeID) *Decision {
	e := in.View.Epoch
	for _, former := range in.FormerWs {
		i := slices.IndexFunc(in.View.Buckets, func(b planner.Bucket) bool { return b.ID == former.Bucket })
		if i < 0 || in.View.Buckets[i].Expendable || !slices.Contains(dead, former.Member) {
			continue
		}
		b := in.View.Buckets[i]
		b.W = former.W
		if q := quorumsOf(e, b); mayHoldOnlyCopies(e, b, dead) {
			return blockf("%s may hold the only copies of writes to bucket %q, whose W was %d when they were made; "+
				"only an operator can accept their loss", in.list(dead), b.Name, e.SmallestQuorum(q.N, q.W))
		}
	}
	return nil
}
