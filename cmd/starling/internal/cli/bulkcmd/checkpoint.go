package bulkcmd

// checkpointTracker computes the checkpoint of an import. Workers complete input lines in any
// order, and the checkpoint is the last line before the first gap. For example, if lines 1, 2 and 4
// are complete, the checkpoint is line 2.
type checkpointTracker struct {
	// line is the checkpoint: all input lines up to and including it are complete. offset is the
	// byte offset just after that line.
	line   int
	offset int64
	// endOffsets maps each completed line after the checkpoint to its end offset. Its size is
	// bounded by the amount of work in flight.
	endOffsets map[int]int64
	// firstRetryLine is the first line that failed temporarily and must be retried when the import
	// is resumed, or 0 if there is none. The checkpoint never reaches it.
	firstRetryLine int
}

func newCheckpointTracker(line int, offset int64) *checkpointTracker {
	return &checkpointTracker{line: line, offset: offset, endOffsets: make(map[int]int64)}
}

// markComplete records that a line was stored, skipped or permanently rejected, and advances the
// checkpoint as far as possible. end is the byte offset just after the line.
func (t *checkpointTracker) markComplete(line int, end int64) {
	if t.firstRetryLine > 0 && line > t.firstRetryLine {
		// The checkpoint stops before firstRetryLine, so later lines need not be tracked.
		return
	}
	t.endOffsets[line] = end
	for {
		end, ok := t.endOffsets[t.line+1]
		if !ok {
			return
		}
		t.line++
		t.offset = end
		delete(t.endOffsets, t.line)
	}
}

// markForRetry records that a line must be retried when the import is resumed, which keeps the
// checkpoint before that line.
func (t *checkpointTracker) markForRetry(line int) {
	if t.firstRetryLine > 0 && t.firstRetryLine <= line {
		return
	}
	t.firstRetryLine = line
	for completed := range t.endOffsets {
		if completed > line {
			delete(t.endOffsets, completed)
		}
	}
}

func (t *checkpointTracker) position() (line int, offset int64) { return t.line, t.offset }
