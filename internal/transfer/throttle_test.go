package transfer

import (
	"testing"
	"time"

	"github.com/starling-db/starling/internal/limit/budget"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// Under client load, the throttle charges a fixed cost per page. Without a rate limit, streaming is
// not delayed.
func TestThrottleChargesPerPage(t *testing.T) {
	for _, rate := range []int64{0, 50 << 20} {
		for _, clients := range []bool{false, true} {
			runWithFixture(t, func(t *testing.T, r *streamFixture) {
				r.fillSourcesWith(3*MaxPageItems, 10)
				r.opts.Budget = budget.New(budget.Settings{StreamRate: rate, Now: time.Now})
				r.interceptReply = func(_ ring.NodeID, page *pb.PullRangeReply, _ *error) { page.Clients = clients }
				began := time.Now()
				p := r.streamToEnd()
				took, pages := time.Since(began), float64(p.Progress().Pages)
				want := time.Duration(0)
				if clients && rate > 0 {
					want = time.Duration(budget.PageRequestCost * (pages - 1) / 8 * float64(time.Second))
				}
				if took < want || took > want+time.Second/2 {
					t.Errorf("rate %d, clients %t: %.0f pages took %v, want %v", rate, clients, pages, took, want)
				}
			})
		}
	}
}
