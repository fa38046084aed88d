package admin

import (
	"bytes"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// addSickness adds the longest series of failures that any node has recorded for node. It reports whether the
// node is flapping or stalled.
func (a *nodeReports) addSickness(node *pb.NodeStatus) (sick bool) {
	for _, reply := range a.replies {
		for _, s := range reply.GetSick() {
			if bytes.Equal(s.GetId(), node.Id) {
				node.RecentFailures = max(node.RecentFailures, s.GetFailures())
				node.Flapping = node.Flapping || s.GetFlapping()
				node.StorageFailed = node.StorageFailed || s.GetStorageFailed()
				sick = sick || s.GetFlapping() || s.GetDiskStalled()
			}
		}
	}
	return sick
}
