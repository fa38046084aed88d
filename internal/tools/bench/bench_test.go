package bench

import (
	"context"
	"testing"
	"time"
)

// BenchmarkRunner measures the overhead of the load generator: generating, timing and counting an
// operation.
func BenchmarkRunner(b *testing.B) {
	items, err := NewKeySpace(100_000, false, 0)
	if err != nil {
		b.Fatal(err)
	}
	ctx, cancel := context.WithCancel(b.Context())
	defer cancel()
	n := 0
	r, err := NewRunner(Options{
		Workload: Workloads()[0], Items: items, Values: NewValueGenerator(1024, 1), Workers: 1,
		Execute: func(context.Context, int, Op) error {
			if n++; n == b.N {
				cancel()
			}
			return nil
		},
		ErrorKind: func(error) string { return "" },
	})
	if err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	b.ResetTimer()
	r.Run(ctx, time.Hour)
}
