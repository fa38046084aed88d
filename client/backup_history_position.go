package client

import (
	"slices"

	"google.golang.org/protobuf/proto"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// maxStuckHistoryStreams is the number of consecutive streams that may break without getting further than the
// earlier ones. A read that always takes longer than a token lasts must not start again forever.
const maxStuckHistoryStreams = 3

// historyPosition records what the streams of one History call have delivered, so that a new stream can continue it.
type historyPosition struct {
	last *pb.HistoryEntry // nil before the first entry
	// numAtLast counts the delivered entries with the time of last. There are two if a bucket replaced another.
	numAtLast int
	// numToSkip is how many of those entries the current stream has yet to repeat.
	numToSkip int
	notices   []*pb.HistoryNotice
	// numEarlierNotices is how many of the notices came from earlier streams.
	numEarlierNotices int
	// streamBytes and earlierBytes are the bytes of the archive that the current stream and the earlier ones have
	// read. maxStreamBytes is the most that one stream has read.
	streamBytes, earlierBytes, maxStreamBytes uint64
	numStuckStreams                           int
}

// resume begins a stream, and returns its request.
func (p *historyPosition) resume(original *pb.HistoryRequest) *pb.HistoryRequest {
	p.numToSkip, p.numEarlierNotices = p.numAtLast, len(p.notices)
	p.earlierBytes, p.streamBytes = p.bytesRead(), 0
	p.numStuckStreams++
	if p.last == nil || original.AtMs != nil {
		return original
	}
	// A stream begins with the state at its start. To repeat the changes of the last second, it must start before them.
	from := p.last.GetAtMs()
	if ItemChange(p.last.GetChange()) != ItemState {
		from -= 1000
	}
	request := proto.CloneOf(original)
	request.FromMs = &from
	return request
}

// advance records a reply, and reports whether it has an event that has not been delivered.
func (p *historyPosition) advance(reply *pb.HistoryResponse) (isNew bool) {
	switch {
	case reply.GetEntry() != nil:
		isNew = p.addEntry(reply.GetEntry())
	case reply.GetNotice() != nil:
		isNew = p.addNotice(reply.GetNotice())
	default:
		isNew = reply.GetUntilMs() != 0
	}
	if p.streamBytes = reply.GetBytesRead(); isNew || p.streamBytes > p.maxStreamBytes {
		p.maxStreamBytes, p.numStuckStreams = max(p.maxStreamBytes, p.streamBytes), 0
	}
	return isNew
}

func (p *historyPosition) addEntry(e *pb.HistoryEntry) (isNew bool) {
	switch {
	case e.GetAtMs() < p.last.GetAtMs():
		return false
	case e.GetAtMs() > p.last.GetAtMs():
		p.numAtLast, p.numToSkip = 0, 0
	case p.numToSkip > 0:
		p.numToSkip--
		return false
	}
	p.last = e
	p.numAtLast++
	return true
}

// addNotice ignores a notice that an earlier one covers, because a later start shortens the periods.
func (p *historyPosition) addNotice(n *pb.HistoryNotice) (isNew bool) {
	if slices.ContainsFunc(p.notices[:p.numEarlierNotices], func(earlier *pb.HistoryNotice) bool {
		return earlier.GetKind() == n.GetKind() && earlier.GetMessage() == n.GetMessage() &&
			earlier.GetFromMs() <= n.GetFromMs() && n.GetToMs() <= earlier.GetToMs()
	}) {
		return false
	}
	p.notices = append(p.notices, n)
	return true
}

func (p *historyPosition) bytesRead() uint64 { return p.earlierBytes + p.streamBytes }

func (p *historyPosition) isStuck() bool { return p.numStuckStreams >= maxStuckHistoryStreams }
