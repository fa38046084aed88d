package bulkcmd

// importCheckpoint is the progress of an import.
type importCheckpoint struct {
	// All rows up to and including Line are complete. Offset is the byte position after that row if
	// the rows are plain lines of the file. For other inputs, such as compressed files, Offset is 0
	// and a resumed import rereads the file from the start.
	Line   int   `json:"line"`
	Offset int64 `json:"offset"`
	// Failed counts the rows up to Line that were rejected. A resumed import does not retry them.
	Failed int `json:"failed,omitempty"`
}

// completedLine is the result of one input line.
type completedLine struct {
	endOffset int64 // the byte offset just after the line
	failed    bool
}

// checkpointTracker computes the checkpoint of an import. Workers complete input lines in any
// order, and the checkpoint is the last line before the first gap. For example, if lines 1, 2 and 4
// are complete, the checkpoint is line 2.
type checkpointTracker struct {
	importCheckpoint
	// completed holds the completed lines after the checkpoint. Its size is bounded by the amount of
	// work in flight.
	completed map[int]completedLine
	// firstRetryLine is the first line that failed temporarily and must be retried when the import
	// is resumed, or 0 if there is none. The checkpoint never reaches it.
	firstRetryLine int
}

func newCheckpointTracker(start importCheckpoint) *checkpointTracker {
	return &checkpointTracker{importCheckpoint: start, completed: make(map[int]completedLine)}
}

// markComplete records that a line was stored, skipped or permanently rejected, and advances the
// checkpoint as far as possible.
func (t *checkpointTracker) markComplete(line int, result completedLine) {
	if t.firstRetryLine > 0 && line > t.firstRetryLine {
		// The checkpoint stops before firstRetryLine, so later lines need not be tracked.
		return
	}
	t.completed[line] = result
	for {
		next, ok := t.completed[t.Line+1]
		if !ok {
			return
		}
		t.Line++
		t.Offset = next.endOffset
		if next.failed {
			t.Failed++
		}
		delete(t.completed, t.Line)
	}
}

// markForRetry records that a line must be retried when the import is resumed, which keeps the
// checkpoint before that line.
func (t *checkpointTracker) markForRetry(line int) {
	if t.firstRetryLine > 0 && t.firstRetryLine <= line {
		return
	}
	t.firstRetryLine = line
	for completed := range t.completed {
		if completed > line {
			delete(t.completed, completed)
		}
	}
}

func (t *checkpointTracker) position() importCheckpoint { return t.importCheckpoint }
