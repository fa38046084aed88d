package cmdflag

import (
	"strconv"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// ParseIfSet parses a flag's value into dst. It does nothing if the value is empty.
func ParseIfSet[T any](dst *T, name, value string, parse func(string) (T, error)) (err error) {
	if value == "" {
		return nil
	}
	if *dst, err = parse(value); err != nil {
		return cmdenv.Usagef("%s: %w", name, err)
	}
	return nil
}

// Changed reports whether cmd has the flag and the command line sets it.
func Changed(cmd *cobra.Command, flag string) bool {
	f := cmd.Flags().Lookup(flag)
	return f != nil && f.Changed
}

// ParseHexID parses exactly 16 hex digits, the form in which commands print 64-bit identifiers.
func ParseHexID(s string) (n uint64, invalid bool) {
	n, err := strconv.ParseUint(s, 16, 64)
	return n, err != nil || len(s) != 16
}

// AllCommands returns cmd and all of its descendants.
func AllCommands(cmd *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{cmd}
	for _, sub := range cmd.Commands() {
		all = append(all, AllCommands(sub)...)
	}
	return all
}
