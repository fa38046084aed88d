package compression

import "google.golang.org/grpc/mem"

const (
	// minFrameBytes exempts acknowledgments and single reads, which would shrink by a few bytes. It
	// must be at least 256, because the encoder omits the content size of a shorter frame.
	minFrameBytes = 256

	// Among sampleBytes bytes, random data has about 101 distinct values, and text has 30 to 60. A
	// frame exceeds maxDistinctBytes if more than about 60% of it is random.
	sampleBytes      = 128
	maxDistinctBytes = 84

	// An attempt that saves less than minSavedPercent is not worth its CPU time. The pause after it
	// doubles with each further such attempt, from minPauseBytes to maxPauseBytes.
	minSavedPercent = 20
	minPauseBytes   = 1 << 10
	maxPauseBytes   = 4 << 20
)

// policy selects the frames that are worth an attempt at compression. A sample rejects encrypted or
// already compressed values, without affecting the documents that share their connection. An
// exponential backoff covers the data that passes the sample and still does not shrink.
type policy struct {
	pauseBytes int // length of the last pause, or 0 after a successful attempt
	skipBytes  int // bytes that remain of the pause
}

// shouldTry reports whether to compress a frame of the given size.
func (p *policy) shouldTry(frame mem.BufferSlice, size int) bool {
	if size < minFrameBytes {
		return false
	}
	if p.skipBytes > 0 {
		p.skipBytes -= size
		return false
	}
	return !looksRandom(frame, size)
}

// record notes the result of an attempt.
func (p *policy) record(plainSize, compressedSize int) {
	if plainSize-compressedSize >= plainSize/(100/minSavedPercent) {
		p.pauseBytes = 0
		return
	}
	p.pauseBytes = min(max(2*p.pauseBytes, minPauseBytes), maxPauseBytes)
	p.skipBytes = p.pauseBytes
}

// looksRandom counts the distinct values among evenly spaced bytes of a frame.
func looksRandom(frame mem.BufferSlice, size int) bool {
	var seen [256]uint8
	distinct, sample, partStart := 0, 0, 0
	for _, part := range frame {
		b := part.ReadOnlyData()
		for ; sample < sampleBytes; sample++ {
			at := int(int64(sample)*int64(size)/sampleBytes) - partStart
			if at >= len(b) {
				break
			}
			distinct += int(1 - seen[b[at]])
			seen[b[at]] = 1
		}
		partStart += len(b)
	}
	return distinct > maxDistinctBytes
}
