package console

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/ring"
)

// ringPage is the data of the Ring page, which shows all partitions and the details of one.
type ringPage struct {
	Map     ringMap
	Buckets []string
	Bucket  string
	N       int // replication factor of Bucket
	Nodes   []string
	Node    string         // the node whose partitions are highlighted
	Last    int            // the highest partition number
	Chosen  *partitionView // the selected partition, or nil
	// Short lists the partitions that are short of available owners, up to maxListedPartitions.
	// More is the number of such partitions that are not listed.
	Short []partitionView
	More  int
}

// partitionView describes a partition and its preference list.
type partitionView struct {
	Partition  int
	First, End string // the partition's first and last ring token, in hexadecimal
	Owners     []ownerView
	State      badge
	Next       []ownerView // the owners after the rebalance; nil if unchanged
	Fallbacks  []ownerView
}

// ownerView is one node in a partition's preference list.
type ownerView struct {
	Name, Zone string
	State      badge
}

func (c *console) loadRingPage(r *http.Request) (pageLayout, string, error) {
	s, err := c.clusterStatus(r.Context())
	if err != nil {
		return pageLayout{}, "", err
	}
	ringInfo, err := c.Cluster.Ring(r.Context())
	if err != nil || ringInfo.Epoch == nil {
		return pageLayout{Title: "Ring", MenuPath: "/ring", Status: s}, "", err
	}
	q, e := r.URL.Query(), ringInfo.Epoch
	nodes := make(map[client.NodeID]*client.NodeStatus, len(s.Nodes))
	body := ringPage{Bucket: q.Get("bucket"), Node: q.Get("node"), Last: e.Partitions() - 1}
	var chosen client.NodeID
	for i := range s.Nodes {
		n := &s.Nodes[i]
		nodes[n.ID] = n
		if n.Member {
			body.Nodes = append(body.Nodes, n.Name)
		}
		if n.Member && n.Name == body.Node {
			chosen = n.ID
		}
	}
	group := selectBucketGroup(ringInfo, &body)
	up := func(id client.NodeID) bool { n := nodes[id]; return n != nil && n.Liveness == client.Alive && n.Ready }
	body.Map = newRingMap(e, group, up, chosen)
	view := func(p int) partitionView { return newPartitionView(e, p, group, up, nodes) }
	for p := range e.Partitions() {
		if partitionState(e, p, group, up) < cellDegraded {
			continue
		}
		if body.More++; len(body.Short) < maxListedPartitions {
			body.Short = append(body.Short, view(p))
		}
	}
	body.More -= len(body.Short)
	if p, err := strconv.Atoi(q.Get("partition")); err == nil && p >= 0 && p < e.Partitions() {
		one := view(p)
		body.Chosen = &one
		body.Map.selectPartition(p)
	}
	return pageLayout{
		Title: "Ring", MenuPath: "/ring", Status: s, Body: body,
		Commands: []string{"starling cluster status", "starling ring KEY"},
	}, "ring", nil
}

// selectBucketGroup returns the replication group of the selected bucket. It defaults to the group of
// the first user bucket or, if there is none, to the group with three replicas.
func selectBucketGroup(ringInfo *client.Ring, body *ringPage) int {
	group := min(3, len(ringInfo.Nodes))
	for _, b := range ringInfo.Buckets {
		body.Buckets = append(body.Buckets, b.Name)
		if b.Name == body.Bucket || body.Bucket == "" && !b.Internal {
			body.Bucket = b.Name
			group = ringInfo.Epoch.Column(b.ID, cmp.Or(b.SharedGroup, b.N))
		}
	}
	body.N = ringInfo.Epoch.Replicas(group)
	return group
}

func newPartitionView(
	e *ring.Epoch, p, group int, up func(client.NodeID) bool, nodes map[client.NodeID]*client.NodeStatus,
) partitionView {
	first, last := e.PartitionRange(p)
	owners, next := e.Owners(p, group), e.NextOwners(p, group)
	out := partitionView{
		Partition: p, First: fmt.Sprintf("%016x", uint64(first)), End: fmt.Sprintf("%016x", uint64(last)),
		State: cellLegend[partitionState(e, p, group, up)], Owners: ownerViews(owners, nodes),
	}
	if !slices.Equal(owners, next) {
		out.Next = ownerViews(next, nodes)
	}
	var others []client.NodeID
	for _, id := range e.Guardians(p, group) {
		if !slices.Contains(owners, id) {
			others = append(others, id)
		}
	}
	out.Fallbacks = ownerViews(others, nodes)
	return out
}

func ownerViews(ids []client.NodeID, nodes map[client.NodeID]*client.NodeStatus) []ownerView {
	views := make([]ownerView, len(ids))
	for i, id := range ids {
		views[i] = ownerView{Name: id.String(), State: badge{classInactive, "unknown"}}
		if n := nodes[id]; n != nil {
			views[i] = ownerView{n.Name, n.Zone, stateBadge(n)}
		}
	}
	return views
}
