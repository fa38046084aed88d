package manynodes

import (
	"context"
	"math"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/console"
)

// Console returns the options for a console that shows the cluster without authentication.
func (c *Cluster) Console() console.Options {
	return console.Options{
		Cluster: c, ClusterName: "webshop", Node: c.nodes[0].Name, Now: c.Now, Hosts: []string{"db1.example"},
		IsEncrypted: func(context.Context) bool { return false }, User: func(context.Context) string { return "" },
		History: func() (all []console.MetricsSample) {
			for i := range 360 {
				wave := 1 + math.Sin(float64(i)/25)*.6 + math.Sin(float64(i)/3)*.1
				all = append(all, console.MetricsSample{
					End: c.now.Add(time.Duration(i-359) * 10 * time.Second), Requests: 12000 * wave,
					Failed: float64(i % 90 / 80 * 900), Typical: time.Duration(900 * wave * 1000),
					Slow: time.Duration(7000 * wave * 1000), DiskBytes: uint64(i)<<27 + 1<<38,
				})
			}
			return all
		},
	}
}

var _ console.Cluster = (*client.Client)(nil) // Cluster substitutes for this client
