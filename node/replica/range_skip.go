package replica

import (
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/deadspan"
	"github.com/starling-db/starling/storage"
)

// withLocalCutoff returns opts, which may be nil, with a cutoff that covers the versions that a
// replica with the given watermarks may have purged.
func withLocalCutoff(opts *deadspan.Options, w storage.Watermarks, policy causal.Policy) *deadspan.Options {
	if opts == nil {
		return nil
	}
	local := *opts
	local.Cutoff = max(local.Cutoff, min(deadspan.CutoffFor(min(w.GCThreshold, w.LowWatermark)), w.FinalUpTo(policy)))
	return &local
}

func encodeSkipOptions(opts *deadspan.Options) *peerpb.SkipDead {
	if opts == nil {
		return nil
	}
	return &peerpb.SkipDead{
		AsOf: uint64(opts.AsOf), DigestCutoff: uint64(opts.Cutoff), Until: opts.Until, Bisect: opts.Bisect,
	}
}

func decodeSkipOptions(m *peerpb.SkipDead) *deadspan.Options {
	if m == nil {
		return nil
	}
	return &deadspan.Options{
		AsOf: causal.HLC(m.GetAsOf()), Cutoff: causal.HLC(m.GetDigestCutoff()), Until: m.GetUntil(), Bisect: m.GetBisect(),
	}
}

func encodeSpans(spans []deadspan.Span) []*peerpb.DeadSpan {
	out := make([]*peerpb.DeadSpan, len(spans))
	for i := range spans {
		s := &spans[i]
		out[i] = &peerpb.DeadSpan{Start: s.Start, End: s.End, Digest: s.Digest[:], Split: s.Split}
	}
	return out
}

// decodeSkipped returns the spans of a reply, and reports whether they are valid for the request.
func decodeSkipped(req coordinator.RangeRequest, m *peerpb.ReadRangeReply) (deadspan.Skipped, bool) {
	out := deadspan.Skipped{Cutoff: causal.HLC(m.GetDigestCutoff())}
	for _, s := range m.GetSpans() {
		if req.Skip == nil || len(s.GetDigest()) != len(deadspan.Digest{}) {
			return out, false
		}
		out.Spans = append(out.Spans, deadspan.Span{
			Start: s.GetStart(), End: s.GetEnd(), Digest: deadspan.Digest(s.GetDigest()), Split: s.GetSplit(),
		})
	}
	return out, out.Valid(deadspan.Direction{Reverse: req.Reverse}, req.Start, req.End)
}
