package main

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
)

// condition is what the flags of a write in a linear bucket want of the item.
type condition struct {
	absent, present bool
	version, value  string
	least           string
	fence           string
}

const ifNot = " (in a linear bucket; else exit code 7)"

// conditional adds the flags of a write that may depend on what is there.
func (f *callFlags) conditional(cmd *cobra.Command) {
	flags, c := cmd.Flags(), &f.condition
	flags.BoolVar(&c.absent, "if-absent", false, "write only if the item has no value"+ifNot)
	flags.BoolVar(&c.present, "if-present", false, "write only if the item has a value")
	flags.StringVar(&c.version, "if-version", "", "write only if the value is that of this write: HLC@ACTOR, as -o json has them")
	flags.StringVar(&c.value, "if-value", "", "write only if the item has this value")
	flags.StringVar(&c.fence, "fence", "",
		"lease token: reject the write if a later holder has written (a purged item forgets its token)")
	cmd.MarkFlagsMutuallyExclusive("if-absent", "if-present", "if-version", "if-value")
}

// options are the call options that the flags stand for.
func (c *condition) options(cmd *cobra.Command) (opts []client.CallOption, err error) {
	if c.absent {
		opts = append(opts, client.IfAbsent())
	}
	if c.present {
		opts = append(opts, client.IfPresent())
	}
	if changed(cmd, "if-value") {
		opts = append(opts, client.IfValue([]byte(c.value)))
	}
	if changed(cmd, "if-version") {
		hlc, actor, both := strings.Cut(c.version, "@")
		at, wrong := parseHex(hlc)
		by, alsoWrong := parseHex(actor)
		if !both || wrong || alsoWrong {
			return nil, misused("--if-version %q: write it as HLC@ACTOR, 16 hex digits each, as starling get -o json has them", c.version)
		}
		opts = append(opts, client.IfVersion(client.Dot{HLC: client.HLC(at), Actor: client.Actor(by)}))
	}
	if changed(cmd, "if-at-least") {
		least, err := parseNumber(c.least)
		if err != nil {
			return nil, misused("--if-at-least: %w", err)
		}
		opts = append(opts, client.IfAtLeast(least))
	}
	if changed(cmd, "fence") {
		token, wrong := parseHex(c.fence)
		if wrong || token == 0 {
			return nil, misused("--fence %q: a token has 16 hex digits", c.fence)
		}
		opts = append(opts, client.WithFence(token))
	}
	return opts, nil
}

func changed(cmd *cobra.Command, flag string) bool {
	f := cmd.Flags().Lookup(flag)
	return f != nil && f.Changed
}

func parseHex(s string) (n uint64, wrong bool) {
	n, err := strconv.ParseUint(s, 16, 64)
	return n, err != nil || len(s) != 16
}

func parseNumber(s string) (int64, error) {
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%q is not a whole number of 64 bits", s)
	}
	return n, nil
}

// versionText names a write as --if-version takes it.
func versionText(d client.Dot) string { return hex(uint64(d.HLC)) + "@" + hex(uint64(d.Actor)) }

// presentText says what a write with a condition has found.
func presentText(v *client.Version) string {
	if v.Value == nil {
		return fmt.Sprintf("The item has a value of more than 64 KiB, version %s.", versionText(v.Dot))
	}
	return fmt.Sprintf("The item has the value %s, version %s.", printable(v.Value), versionText(v.Dot))
}
