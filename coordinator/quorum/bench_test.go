package quorum

import "testing"

// These benchmarks measure the common case: N=3 and no failures. The rebalance variants replace one
// of the three owners.

func BenchmarkPut(b *testing.B) {
	up := []bool{true, true, true, true, true, true}
	benchmarkPut(b, "still", PutPlan{N: 3, W: 2, ReplicaUp: up})
	benchmarkPut(b, "moving", PutPlan{N: 4, OwnerSets: jointOwners{2, 1, 1}.jointOwnerSets(2, 2), ReplicaUp: up})
}

func benchmarkPut(b *testing.B, name string, plan PutPlan) {
	b.Run(name, func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if _, refused := plan.ShouldReject(); refused {
				b.Fatal("refused")
			}
			p := NewPut(plan)
			for _, s := range p.Start() {
				p.Ack(s.Replica)
				p.Verdict()
			}
			if p.Verdict() != PutSucceeded || p.WorstSetProgress().Received != 3 {
				b.Fatal(p.WorstSetProgress())
			}
		}
	})
}

func BenchmarkGet(b *testing.B) {
	benchmarkGet(b, "still", GetPlan{N: 3, R: 2, NumCandidates: 3, NumOwners: 3})
	benchmarkGet(b, "moving", GetPlan{NumCandidates: 4, NumOwners: 4, OwnerSets: jointOwners{2, 1, 1}.jointOwnerSets(2, 2)})
}

func benchmarkGet(b *testing.B, name string, plan GetPlan) {
	b.Run(name, func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if _, refused := plan.ShouldReject(); refused {
				b.Fatal("refused")
			}
			g := NewGet(plan)
			for _, a := range g.Start() {
				g.RecordReply(a.Replica, a.Kind == ReadFull, newerDigest)
				g.Verdict()
			}
			if g.Verdict() != ReadAgreed || g.WorstSetProgress().Received != 2 {
				b.Fatal(g.WorstSetProgress())
			}
		}
	})
}
