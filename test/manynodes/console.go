package manynodes

import (
	"context"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/console"
)

// ConsoleOptions returns the options for a console that shows the cluster without authentication.
func (c *Cluster) ConsoleOptions() console.Options {
	return console.Options{
		Cluster: c, ClusterName: "webshop", Node: c.nodes[0].Name, Now: c.Now, Hosts: []string{"db1.example"},
		IsEncrypted: func(context.Context) bool { return false }, User: func(context.Context) string { return "" },
	}
}

var _ console.Cluster = (*client.Client)(nil) // the real client that Cluster fakes
