package planner

import (
	"fmt"
	"strings"
)

// SpaceError is an ErrRefused for a rebalance whose data does not fit.
type SpaceError struct {
	Nodes Space // the nodes that lack space
}

// maxNamedShortages bounds the length of a SpaceError, which travels in a response header.
const maxNamedShortages = 8

func (e *SpaceError) Error() string {
	var parts []string
	for _, n := range e.named() {
		parts = append(parts, n.describeShortage())
	}
	if more := len(e.Nodes) - maxNamedShortages; more > 0 {
		parts = append(parts, fmt.Sprintf("%d more nodes lack space", more))
	}
	return "the data does not fit: " + strings.Join(parts, "; ") + ". Add nodes in the same change, enlarge " +
		"the disks, or delete data. With --force, the rebalance starts anyway, and streaming pauses before " +
		"the disks are full"
}

// Unwrap returns ErrRefused.
func (e *SpaceError) Unwrap() error { return ErrRefused }

// NodeNames returns the names of the nodes that the message mentions.
func (e *SpaceError) NodeNames() (names []string) {
	for _, n := range e.named() {
		names = append(names, n.Name)
	}
	return names
}

func (e *SpaceError) named() Space { return e.Nodes[:min(len(e.Nodes), maxNamedShortages)] }

func (n NodeSpace) describeShortage() string {
	return fmt.Sprintf("node %s needs %s and has %s available (%s more must be free)",
		n.Name, FormatSize(n.IncomingBytes), FormatSize(uint64(max(n.AvailableBytes, 0))), FormatSize(n.MissingBytes))
}

// Short returns the nodes that lack the space for the partitions that they gain.
func (s Space) Short() (short Space) {
	for _, n := range s {
		if n.MissingBytes > 0 {
			short = append(short, n)
		}
	}
	return short
}

// Check returns a *SpaceError if the data does not fit.
func (s Space) Check() error {
	if short := s.Short(); len(short) > 0 {
		return &SpaceError{short}
	}
	return nil
}

// Warnings describes the disks that are too small or whose usage is unknown, for a plan.
func (s Space) Warnings() (warnings []string) {
	if short := s.Short(); len(short) > 0 {
		warnings = append(warnings, "the data does not fit in the disk space of "+
			strings.Join((&SpaceError{short}).NodeNames(), ", ")+", so the change must be forced")
	}
	var unknown []string
	for _, n := range s {
		if n.Gains && (!n.FreeKnown || n.SizeUnknown) {
			unknown = append(unknown, n.Name)
		}
	}
	if len(unknown) > 0 {
		warnings = append(warnings, "it is unknown whether the data fits in the disk space of "+
			strings.Join(unknown, ", ")+", because some nodes did not respond or cannot measure their disks")
	}
	return warnings
}

// CommitBlockers returns a line for each node whose lack of space keeps a rebalance from committing.
func (s Space) CommitBlockers() (lines []string) {
	for _, n := range s.Short() {
		lines = append(lines, fmt.Sprintf("%s more disk space on %s; free it up, or run starling cluster abort",
			FormatSize(n.MissingBytes), n.Name))
	}
	return lines
}

// FormatSize formats a size for operators.
func FormatSize(bytes uint64) string {
	switch {
	case bytes >= 1<<30:
		return fmt.Sprintf("%.1f GiB", float64(bytes)/(1<<30))
	case bytes >= 1<<20:
		return fmt.Sprintf("%.1f MiB", float64(bytes)/(1<<20))
	}
	return fmt.Sprintf("%d KiB", (bytes+1023)>>10)
}
