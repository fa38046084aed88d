package auth

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// The test measures allocated bytes, which do not depend on the machine's load as time does.
func TestBatchesTakeLinearWork(t *testing.T) {
	for name, grantAt := range map[string]func(i int) (granted, revoked *pb.Grant){
		"the roles of one user": func(i int) (granted, revoked *pb.Grant) {
			g := &pb.Grant{To: "u0", Role: fmt.Sprint("r", i)}
			return g, g
		},
		"many users": func(i int) (granted, revoked *pb.Grant) {
			user := fmt.Sprintf("u%03d", i) // names of one length cost the same to validate
			return &pb.Grant{To: user, Right: pb.Right_RIGHT_READ, Bucket: "b"}, &pb.Grant{To: user}
		},
	} {
		cost := func(n int) (bytes [2]uint64) {
			m := newManager(t, 1, new(causal.HLC), map[string]uint64{"b": 1})
			batches := [2][]*pb.Grant{make([]*pb.Grant, n), make([]*pb.Grant, n)}
			for i := range n {
				batches[0][i], batches[1][i] = grantAt(i)
			}
			for step, want := range []int{n, 0} {
				var before, after runtime.MemStats
				runtime.ReadMemStats(&before)
				m.mustGrantOrRevoke(t, step == 1, batches[step]...)
				runtime.ReadMemStats(&after)
				bytes[step] = after.TotalAlloc - before.TotalAlloc
				if got := len(m.ListGrants()); got != want {
					t.Fatalf("%s: %d grants are active, want %d", name, got, want)
				}
			}
			return bytes
		}
		small, large := cost(100), cost(1000)
		for step, action := range []string{"granting", "revoking"} {
			if large[step] > 25*small[step] {
				t.Errorf("%s: %s ten times as much allocates %d times the memory", name, action, large[step]/small[step])
			}
		}
	}
}
