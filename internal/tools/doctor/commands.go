package doctor

import (
	"regexp"
	"slices"
	"strings"

	"github.com/starling-db/starling/internal/encoding/shellquote"
)

// TextPart is a piece of advice: either prose or a shell command.
type TextPart struct {
	Text      string
	IsCommand bool
}

var (
	// commandStartPattern matches the word "starling" at the start of a command in advice text.
	commandStartPattern = regexp.MustCompile(`(?:^|[ (])(starling) [a-z]`)
	// shellWordPattern matches a space and one shell word, which may contain quotes and escapes.
	shellWordPattern = regexp.MustCompile(`^ (?:'[^']*'|"[^"]*"|\\.|,[^ ]|[^ ,;()'"\\])+`)
	// commandEndingWords are English words that mark the end of a command within a sentence, such
	// as "to" in "run starling status to list the nodes".
	commandEndingWords = strings.Fields("after again against and as at before because but first for from if in instead " +
		"on once or so that then there to unless until when where which while with")
)

// SplitCommands separates the starling commands in advice from the surrounding prose. A command
// ends at punctuation or at one of commandEndingWords. Pass only advice that Starling generated,
// with all arguments quoted by quoteArgs. Otherwise, user-controlled text could be presented as a
// command to run.
func SplitCommands(advice string) (parts []TextPart) {
	for advice != "" {
		match := commandStartPattern.FindStringSubmatchIndex(advice)
		if match == nil {
			return append(parts, TextPart{Text: advice})
		}
		start := match[2]
		end := start + commandLength(advice[start:])
		parts = append(parts, TextPart{Text: advice[:start]}, TextPart{advice[start:end], end > match[3]})
		advice = advice[end:]
	}
	return parts
}

// commandLength returns the length of the command at the start of text.
func commandLength(text string) int {
	length := len("starling")
	for {
		word := strings.TrimPrefix(shellWordPattern.FindString(text[length:]), " ")
		trimmed := strings.TrimRight(word, ".:")
		isSubcommand := trimmed == "on" && text[:length] == "starling cluster self-healing"
		if trimmed == "" || slices.Contains(commandEndingWords, trimmed) && !isSubcommand {
			return length
		}
		if length += 1 + len(trimmed); trimmed != word {
			return length
		}
	}
}

// quoteArgs quotes the arguments of a command in advice, like shellquote.Positional. It also quotes
// an argument that is in commandEndingWords or ends in punctuation, because SplitCommands or a
// human reader would otherwise take it for the end of the command.
func quoteArgs(args ...string) string {
	var words []string
	if slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "-") }) {
		words = append(words, "--")
	}
	for _, arg := range args {
		word := shellquote.Word(arg)
		if slices.Contains(commandEndingWords, word) || strings.TrimRight(word, ".:,") != word {
			word = "'" + word + "'"
		}
		words = append(words, word)
	}
	return strings.Join(words, " ")
}
