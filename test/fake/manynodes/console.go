package manynodes

import (
	"context"
	"iter"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/console"
)

// ConsoleOptions returns the options for a console that shows the cluster without authentication.
func (c *Cluster) ConsoleOptions() console.Options {
	return console.Options{
		Cluster: c, ClusterName: "webshop", Node: c.nodes[0].Name, Now: c.Now, Hosts: []string{"db1.example"},
		BackupsEnabled: func() bool { return true },
		Indexes:        func(string) console.Indexes { return indexes{c} },
		IsEncrypted:    func(context.Context) bool { return false }, User: func(context.Context) string { return "" },
	}
}

var _ console.Cluster = (*client.Client)(nil) // the real client that Cluster fakes

// indexes fakes the indexes of a bucket.
type indexes struct{ cluster *Cluster }

// priceIndex is the index that every bucket has.
var priceIndex = client.Index{Name: "by-price", Fields: []client.IndexField{
	{Pointer: "/category", Type: client.IndexString}, {Pointer: "/price", Type: client.IndexNumber},
}}

// List returns an index that every node is still building.
func (x indexes) List(context.Context, ...client.CallOption) ([]client.Index, error) {
	ix := priceIndex
	ix.Progress = 0.4
	ix.Counts = &client.IndexCounts{Indexed: 3218, Skipped: 7, NotJSON: 7}
	ix.Building = x.cluster.NodeNames()
	ix.Missing = ix.Building[3:4]
	return []client.Index{ix}, nil
}

// Query returns one page of fake items and a resume token.
func (x indexes) Query(
	ctx context.Context, _ string, r client.IndexRange, _ ...client.CallOption,
) iter.Seq2[client.Page, error] {
	return x.cluster.Scan(ctx, "", client.ScanOptions{Limit: r.Limit})
}
