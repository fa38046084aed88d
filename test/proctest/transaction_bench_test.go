//go:build unix

package proctest

import (
	"strconv"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

// BenchmarkTransaction compares the median latencies of a conditional put and a transaction of two
// such puts, for one caller. A put to a recently written item skips the prepare phase of Paxos.
func BenchmarkTransaction(b *testing.B) {
	cl, value := startWithBuckets(b, client.ConflictLinearizable), make([]byte, 100)
	for _, items := range []struct {
		name      string
		condition client.CallOption
	}{{"new", client.IfAbsent()}, {"recent", client.IfPresent()}} {
		b.Run(items.name, func(b *testing.B) {
			var puts, transactions []float64
			for i := range 1000 {
				ref := func(name string) client.ItemRef {
					return client.ItemRef{Bucket: client.ConflictLinearizable.String(), Key: client.NewKey(name+strconv.Itoa(i), "")}
				}
				measure := func(samples *[]float64, call func() (any, error)) {
					time.Sleep(2 * time.Millisecond) // lets the previous call's background work finish
					start := time.Now()
					if _, err := call(); err != nil {
						b.Fatal(err)
					}
					*samples = append(*samples, float64(time.Since(start).Microseconds()))
				}
				single := ref("single")
				measure(&puts, func() (any, error) { return cl.Put(b.Context(), single.Bucket, single.Key, value, items.condition) })
				measure(&transactions, func() (any, error) {
					return cl.Transactions().Write(b.Context(), []client.Action{
						ref("a").Put(value, items.condition), ref("b").Put(value, items.condition),
					})
				})
			}
			b.ReportMetric(median(puts), "put-µs")
			b.ReportMetric(median(transactions), "transaction-µs")
			b.ReportMetric(median(transactions)/median(puts), "ratio")
			b.ReportMetric(0, "ns/op")
		})
	}
}
