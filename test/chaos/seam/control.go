package seam

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
)

// maxLineBytes limits the size of one line of settings.
const maxLineBytes = 1 << 20

// ackLine is the acknowledgment of a line of settings.
const ackLine = "applied"

// Serve reads Settings as JSON Lines, applies each, and then acknowledges it. It returns nil at the
// end of the input. If once is not nil, Serve calls it after applying the first settings.
func (s *Injector) Serve(from io.Reader, answers io.Writer, once func()) error {
	lines := bufio.NewScanner(from)
	lines.Buffer(nil, maxLineBytes)
	for lines.Scan() {
		var to Settings
		if err := json.Unmarshal(lines.Bytes(), &to); err != nil {
			return fmt.Errorf("settings: %w", err)
		}
		s.Set(to)
		if _, err := fmt.Fprintln(answers, ackLine); err != nil {
			return err
		}
		if once != nil {
			once()
			once = nil
		}
	}
	return lines.Err()
}

// Send writes settings in the format that Serve reads.
func Send(to io.Writer, s Settings) error {
	line, err := json.Marshal(s)
	if err != nil {
		return err
	}
	_, err = to.Write(append(line, '\n'))
	return err
}
