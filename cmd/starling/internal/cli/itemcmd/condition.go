package itemcmd

import (
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/internal/tools/txnjson"
)

// conditionFlags holds the flags of a conditional write to a linearizable bucket: the --if-* flags,
// and --fence, which passes the fencing token of a lease.
type conditionFlags struct {
	ifAbsent, ifPresent bool
	ifVersion, ifValue  string
	ifAtLeast           string
	fencingToken        string
}

// addConditionFlags adds the flags of a conditional write.
func (f *requestFlags) addConditionFlags(cmd *cobra.Command) {
	flags, c := cmd.Flags(), &f.condition
	flags.BoolVar(&c.ifAbsent, "if-absent", false, "write only if the item does not exist (linearizable buckets only)")
	flags.BoolVar(&c.ifPresent, "if-present", false, "write only if the item exists")
	flags.StringVar(&c.ifVersion, "if-version", "",
		"write only if the item has this version: HLC@ACTOR from get -o json, or an ETag")
	flags.StringVar(&c.ifValue, "if-value", "", "write only if the item has this value")
	flags.StringVar(&c.ifAtLeast, "if-at-least", "", "write only if the item is a number of at least this minimum")
	f.addFenceFlag(cmd)
	cmd.MarkFlagsMutuallyExclusive("if-absent", "if-present", "if-version", "if-value", "if-at-least")
}

func (f *requestFlags) addFenceFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.condition.fencingToken, "fence", "",
		"fencing token of a lease; the write fails if a later lease holder has written the item")
}

// options converts the flags to call options.
func (c *conditionFlags) options(cmd *cobra.Command) (opts []client.CallOption, err error) {
	if c.ifAbsent {
		opts = append(opts, client.IfAbsent())
	}
	if c.ifPresent {
		opts = append(opts, client.IfPresent())
	}
	if cmdflag.Changed(cmd, "if-value") {
		opts = append(opts, client.IfValue([]byte(c.ifValue)))
	}
	if cmdflag.Changed(cmd, "if-version") {
		version, err := txnjson.ParseVersion(c.ifVersion)
		if err != nil {
			return nil, cmdenv.Usagef("invalid --if-version %q: %w; starling get -o json shows both parts", c.ifVersion, err)
		}
		opts = append(opts, client.IfVersion(version))
	}
	if cmdflag.Changed(cmd, "if-at-least") {
		minValue, err := parseNumber(c.ifAtLeast)
		if err != nil {
			return nil, cmdenv.Usagef("--if-at-least: %w", err)
		}
		opts = append(opts, client.IfAtLeast(minValue))
	}
	if cmdflag.Changed(cmd, "fence") {
		token, badHLC := cmdflag.ParseHexID(c.fencingToken)
		if badHLC || token == 0 {
			return nil, cmdenv.Usagef("invalid --fence %q: a fencing token must be 16 hex digits and not zero",
				c.fencingToken)
		}
		opts = append(opts, client.WithFence(token))
	}
	return opts, nil
}

func parseNumber(s string) (int64, error) {
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%q is not a 64-bit integer", s)
	}
	return n, nil
}
