package bubble

import (
	"fmt"
	"regexp"
	"runtime"
	"strings"
)

var (
	// The runtime reveals a goroutine's bubble only in the first line of its stack trace.
	headerPattern = regexp.MustCompile(`^goroutine \d+ \[(.*), synctest bubble (\d+)`)
	// framePattern matches the directory, file and line of a frame.
	framePattern = regexp.MustCompile(`(?m)^\t(?:.*/)?([^/\n]+/[^/\n]+\.go:\d+)`)
)

// goroutine describes a goroutine in a bubble.
type goroutine struct{ state, stack string }

func (g goroutine) stopsClock() bool   { return !strings.Contains(g.state, "(durable)") }
func (g goroutine) runsTestCode() bool { return strings.Contains(g.stack, "_test.go:") }

// isActive reports whether the goroutine will continue without the help of another one in its bubble.
func (g goroutine) isActive() bool {
	isWaiting := strings.HasPrefix(g.state, "sync.") || strings.HasPrefix(g.state, "chan ") ||
		strings.HasPrefix(g.state, "select") || strings.HasPrefix(g.state, "IO wait")
	return g.stopsClock() && !isWaiting
}

func currentBubbleID() string {
	trace := make([]byte, 256)
	return string(headerPattern.FindSubmatch(trace[:runtime.Stack(trace, false)])[2])
}

func goroutinesOf(bubbleID string) (found []goroutine) {
	for stack := range strings.SplitSeq(allStacks(), "\n\n") {
		if header := headerPattern.FindStringSubmatch(stack); header != nil && header[2] == bubbleID {
			found = append(found, goroutine{header[1], stack})
		}
	}
	return found
}

func allStacks() string {
	for size := 4 << 20; ; size *= 2 {
		stacks := make([]byte, size)
		if n := runtime.Stack(stacks, true); n < size {
			return string(stacks[:n])
		}
	}
}

// hang describes a test that does not finish.
type hang struct {
	reason     string
	goroutines []goroutine
	isSuspect  func(goroutine) bool
}

// stacks returns the stack traces of all goroutines in the bubble.
func (h hang) stacks() string {
	var text strings.Builder
	for _, g := range h.goroutines {
		text.WriteString(g.stack + "\n\n")
	}
	return text.String()
}

// summary returns the reason and one line for each distinct suspect, indented like a test's log.
func (h hang) summary() string {
	text := "    " + h.reason + "\n"
	for _, g := range h.goroutines {
		if !h.isSuspect(g) {
			continue
		}
		var frames []string
		for _, frame := range framePattern.FindAllStringSubmatch(g.stack, -1) {
			frames = append(frames, frame[1])
		}
		if line := fmt.Sprintf("    [%s] %s\n", g.state, strings.Join(frames, " < ")); !strings.Contains(text, line) {
			text += line
		}
	}
	return text
}
