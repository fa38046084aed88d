package top

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// The default and maximum length of a ranking.
const (
	DefaultLimit = 10
	MaxLimit     = 100
)

// overflowUser is the user, in a node's report, of the flows that exceed maxFlows. It is not a valid
// user name.
const overflowUser = "*"

// Merger combines the reports of nodes. It is not safe for concurrent use.
type Merger struct {
	windowMs             int64 // the shortest window, or -1 before the first report
	total                pb.TopEntry
	buckets, users, keys ranking
	largest              map[subject]*pb.LargePartitionKey
}

// NewMerger returns a Merger without reports.
func NewMerger() *Merger {
	return &Merger{
		windowMs: -1, buckets: ranking{}, users: ranking{}, keys: ranking{},
		largest: make(map[subject]*pb.LargePartitionKey),
	}
}

// Add adds a node's report (see Recorder.Report), and takes ownership of it.
func (m *Merger) Add(report *pb.TopResponse) {
	if m.windowMs < 0 || report.GetWindowMs() < m.windowMs {
		m.windowMs = report.GetWindowMs()
	}
	for _, e := range report.GetBuckets() {
		addRates(&m.total, e)
		m.buckets.add(subject{bucket: e.GetBucket(), other: e.GetOther()}, e)
		if e.GetUser() == overflowUser {
			m.users.add(subject{other: true}, e)
		} else {
			m.users.add(subject{user: e.GetUser()}, e)
		}
	}
	for _, e := range report.GetKeys() {
		m.keys.add(subject{
			bucket: e.GetBucket(), token: e.GetToken(), truncated: e.GetTruncated(),
			partitionKey: string(e.GetPartitionKey()), sortKey: string(e.GetSortKey()),
		}, e)
	}
	for _, k := range report.GetLargest() {
		// The replicas of a partition key hold the same items, so their sizes do not add up.
		s := subject{bucket: k.GetBucket(), token: k.GetToken()}
		if k.GetBytes() > m.largest[s].GetBytes() {
			m.largest[s] = k
		}
	}
}

// Response returns the rankings. It hides each key for which mayRead returns false. mayRead may
// receive only the beginning of a partition key, which can match fewer prefix grants but never more.
func (m *Merger) Response(limit int, mayRead func(bucket string, partitionKey []byte) bool) *pb.TopResponse {
	out := &pb.TopResponse{
		WindowMs: max(m.windowMs, 0), Total: &m.total,
		Buckets: m.buckets.leaders(limit), Users: m.users.leaders(limit), Keys: m.keys.leaders(limit),
	}
	out.Largest = slices.SortedFunc(maps.Values(m.largest), func(a, b *pb.LargePartitionKey) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Token, b.Token))
	})
	out.Largest = out.Largest[:min(len(out.Largest), limit)]
	for _, e := range out.Keys {
		if !mayRead(e.Bucket, e.PartitionKey) {
			e.PartitionKey, e.SortKey, e.Truncated, e.Hidden = nil, nil, false, true
		}
	}
	for _, k := range out.Largest {
		if !mayRead(k.Bucket, k.PartitionKey) {
			k.PartitionKey, k.Truncated, k.Hidden = nil, false, true
		}
	}
	return out
}

// subject identifies an entry of a ranking.
type subject struct {
	bucket, user, partitionKey, sortKey string
	token                               uint64
	truncated, other                    bool
}

// ranking sums the load of subjects.
type ranking map[subject]*subjectLoad

type subjectLoad struct {
	entry      *pb.TopEntry
	rateByUser map[string]float64
}

func (r ranking) add(s subject, e *pb.TopEntry) {
	sum := r[s]
	if sum == nil {
		sum = &subjectLoad{rateByUser: make(map[string]float64), entry: &pb.TopEntry{
			Bucket: s.bucket, PartitionKey: []byte(s.partitionKey), SortKey: []byte(s.sortKey),
			Token: s.token, Truncated: s.truncated, Other: s.other,
		}}
		r[s] = sum
	}
	addRates(sum.entry, e)
	if user := e.GetUser(); !s.other {
		sum.rateByUser[user] += e.GetRequestRate()
		if sum.rateByUser[user] >= sum.rateByUser[sum.entry.User] {
			sum.entry.User = user
		}
	}
}

func addRates(sum, e *pb.TopEntry) {
	sum.RequestRate += e.GetRequestRate()
	sum.ByteRate += e.GetByteRate()
	sum.WriteRate += e.GetWriteRate()
}

func (r ranking) leaders(limit int) []*pb.TopEntry {
	entries := make([]*pb.TopEntry, 0, len(r))
	for _, sum := range r {
		entries = append(entries, sum.entry)
	}
	return leaders(entries, limit)
}

// leaders returns the first limit entries by requests and the first limit by bytes, sorted by requests.
// It reorders entries.
func leaders(entries []*pb.TopEntry, limit int) []*pb.TopEntry {
	slices.SortFunc(entries, func(a, b *pb.TopEntry) int {
		return cmp.Or(cmp.Compare(b.RequestRate, a.RequestRate), cmp.Compare(b.ByteRate, a.ByteRate),
			cmp.Compare(a.Bucket, b.Bucket), cmp.Compare(a.User, b.User), cmp.Compare(a.Token, b.Token),
			bytes.Compare(a.SortKey, b.SortKey))
	})
	if len(entries) <= limit {
		return entries
	}
	byBytes := slices.Clone(entries)
	slices.SortStableFunc(byBytes, func(a, b *pb.TopEntry) int { return cmp.Compare(b.ByteRate, a.ByteRate) })
	out := slices.Clone(entries[:limit])
	for _, e := range entries[limit:] {
		if slices.Contains(byBytes[:limit], e) {
			out = append(out, e)
		}
	}
	return out
}
