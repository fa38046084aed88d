// Package shellquote quotes the arguments of command lines that are suggested to the user.
package shellquote

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Word quotes s as one shell argument. It uses no quotes if none are needed, and single quotes for
// other printable text. If s contains unprintable characters, it uses $'...' and hex escapes for
// them, so the result is always safe to print on a terminal. No quoting can pass a NUL byte to a command.
func Word(s string) string {
	// zsh replaces a word that starts with "=" by the path of a command.
	safe, printable := s != "" && s[0] != '=', utf8.ValidString(s)
	for _, r := range s {
		safe = safe && isShellSafe(r)
		printable = printable && unicode.IsPrint(r)
	}
	switch {
	case safe:
		return s
	case printable:
		return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
	}
	var quoted strings.Builder
	for len(s) > 0 {
		r, size := utf8.DecodeRuneInString(s)
		// Invisible characters are escaped even in ordinary text, because copying can drop or replace them.
		if unicode.IsPrint(r) && r != utf8.RuneError && r != '\'' && r != '\\' {
			quoted.WriteString(s[:size])
		} else {
			for _, c := range []byte(s[:size]) {
				fmt.Fprintf(&quoted, `\x%02x`, c)
			}
		}
		s = s[size:]
	}
	return "$'" + quoted.String() + "'"
}

// Positional quotes the positional arguments of a command. If one of them would be parsed as a
// flag, the result starts with "--", so the command's flags must precede it.
func Positional(args ...string) string {
	var words []string
	if slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "-") }) {
		words = append(words, "--")
	}
	for _, arg := range args {
		words = append(words, Word(arg))
	}
	return strings.Join(words, " ")
}

// Command returns a command line made of command, args and flags. It quotes args and flags, but not
// command. Each flag name and each flag value is one element of flags.
func Command(command string, args []string, flags ...string) string {
	var quotedFlags strings.Builder
	for _, flag := range flags {
		quotedFlags.WriteString(" " + Word(flag))
	}
	positional := Positional(args...)
	if len(args) == 0 {
		return command + quotedFlags.String()
	}
	if strings.HasPrefix(positional, "-- ") {
		return command + quotedFlags.String() + " " + positional
	}
	return command + " " + positional + quotedFlags.String()
}

// isShellSafe reports whether r needs no quoting in any shell.
func isShellSafe(r rune) bool {
	switch {
	case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9':
		return true
	}
	return strings.ContainsRune("-_.,:/@%+=", r)
}
