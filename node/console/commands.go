package console

import (
	"bytes"
	"slices"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/encoding/shellquote"
)

// placeholders are the words in suggested commands that the user must replace.
var placeholders = []string{"BUCKET", "HOST:7403", "KEY", "NAME", "NEW", "SORT", "TIME", "VALUE"}

// hasPlaceholder reports whether command contains a word that the user must replace. Such a command
// is unsafe to run as is, so it gets no Copy button.
func hasPlaceholder(command string) bool {
	return slices.ContainsFunc(strings.Fields(command),
		func(word string) bool { return slices.Contains(placeholders, word) })
}

// itemCommand returns the command line that applies verb to an item. args follow the key.
func itemCommand(verb, bucket string, key client.Key, args []string, flags ...string) string {
	var itemFlags []string
	if bucket != "default" {
		itemFlags = append(itemFlags, "--bucket", bucket)
	}
	if len(key.Sort) > 0 {
		itemFlags = append(itemFlags, "--sort", keyArgument(key.Sort, "SORT"))
	}
	args = append([]string{keyArgument(key.Partition, "KEY")}, args...)
	return shellquote.Command("starling "+verb, args, append(itemFlags, flags...)...)
}

// maxArgumentBytes is the size of the longest key that a suggested command contains.
const maxArgumentBytes = 2 << 10

// keyArgument returns key, or placeholder if key is too long to show or contains a NUL byte. A shell
// would truncate the key at that byte, and the command would then address another item.
func keyArgument(key []byte, placeholder string) string {
	if len(key) > maxArgumentBytes || bytes.IndexByte(key, 0) >= 0 {
		return placeholder
	}
	return string(key)
}

// keyFlag returns a flag with key as its value, or nil if key is empty.
func keyFlag(name string, key []byte) []string {
	if len(key) == 0 {
		return nil
	}
	return []string{name, keyArgument(key, "KEY")}
}

// rangeFlags returns the flags of "starling query" that select r.
func rangeFlags(r client.Range) []string {
	flags := slices.Concat(keyFlag("--from", r.From), keyFlag("--to", r.To), keyFlag("--prefix", r.Prefix))
	if r.Reverse {
		flags = append(flags, "--reverse")
	}
	return flags
}
