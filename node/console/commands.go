package console

import (
	"regexp"
	"slices"
	"strings"
)

// textPart is a piece of advice: either prose or a shell command.
type textPart struct {
	Text      string
	IsCommand bool
}

var (
	commandStart = regexp.MustCompile(`(?:^|[ (])(starling) [a-z]`)
	// commandWord matches a space and one shell word, which may contain quotes and escapes.
	commandWord = regexp.MustCompile(`^ (?:'[^']*'|"[^"]*"|\\.|,[^ ]|[^ ,;()'"\\])+`)
	// proseWords are the words with which a sentence continues after a command.
	proseWords = strings.Fields("after again against and as at before because but first for from if in instead " +
		"on once or so that then there to unless until when where which while with")
	// operandVerbs are the subcommands that are followed by a name, which may equal a prose word.
	operandVerbs = strings.Fields("join leave remove replace replicas skip")
)

// splitCommands separates the starling commands in advice from the surrounding prose. A command ends
// at punctuation or at a prose word. The advice must be written by Starling, with all names
// shell-quoted. Text that a user controls must not be offered as a command.
func splitCommands(advice string) (parts []textPart) {
	for advice != "" {
		match := commandStart.FindStringSubmatchIndex(advice)
		if match == nil {
			return append(parts, textPart{Text: advice})
		}
		start := match[2]
		end := start + commandLength(advice[start:])
		parts = append(parts, textPart{Text: advice[:start]}, textPart{advice[start:end], end > match[3]})
		advice = advice[end:]
	}
	return parts
}

// commandLength returns the length of the command at the start of text.
func commandLength(text string) int {
	previous := "starling"
	length := len(previous)
	for {
		word := strings.TrimPrefix(commandWord.FindString(text[length:]), " ")
		trimmed := strings.TrimRight(word, ".:")
		if trimmed == "" || slices.Contains(proseWords, trimmed) && !slices.Contains(operandVerbs, previous) {
			return length
		}
		if length += 1 + len(trimmed); trimmed != word {
			return length
		}
		previous = word
	}
}
