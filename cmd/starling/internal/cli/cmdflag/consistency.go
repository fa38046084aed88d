package cmdflag

import (
	"cmp"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// consistencyLevelHelp lists the values that -r and -w accept.
const consistencyLevelHelp = "a number, quorum, all, local_one, local_quorum or each_quorum"

// Consistency holds the flags that select the quorums and the durability of requests. An empty
// string selects the bucket's default.
type Consistency struct {
	// R and W are the consistency levels of reads and writes. Level (--consistency) is the default
	// for both.
	R, W, Level    string
	Durability     string
	sloppy, strict bool
}

// AddReadFlags adds the consistency flags that apply to reads.
func (f *Consistency) AddReadFlags(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&f.R, "read", "r", "", "read consistency level: "+consistencyLevelHelp)
	f.addCommonFlags(cmd)
}

// AddWriteFlags adds the consistency and durability flags that apply to writes.
func (f *Consistency) AddWriteFlags(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&f.W, "write", "w", "", "write consistency level: "+consistencyLevelHelp)
	cmd.Flags().StringVar(&f.Durability, "durability", "",
		"when replicas acknowledge a write: sync (after fsync) or memory (before fsync)")
	f.addCommonFlags(cmd)
}

func (f *Consistency) addCommonFlags(cmd *cobra.Command) {
	if cmd.Flags().Lookup("consistency") != nil {
		return
	}
	flags := cmd.Flags()
	flags.StringVar(&f.Level, "consistency", "", "consistency level for both reads (R) and writes (W)")
	flags.BoolVar(&f.sloppy, "sloppy", false, "use a sloppy quorum (the default, unless the bucket is strict)")
	flags.BoolVar(&f.strict, "strict", false, "use a strict quorum: count only responses from the key's owners")
	cmd.PreRunE = func(*cobra.Command, []string) error { // validate before reading input, which can be slow
		_, err := f.Options()
		return err
	}
}

// Options converts the flags to call options.
func (f *Consistency) Options() ([]client.CallOption, error) {
	if f.strict && f.sloppy {
		return nil, cmdenv.Usagef("--sloppy and --strict are mutually exclusive")
	}
	var both, r, w client.Level
	var durability client.Durability
	if err := cmp.Or(
		ParseIfSet(&both, "--consistency", f.Level, client.ParseLevel),
		ParseIfSet(&r, "-r", f.R, client.ParseLevel),
		ParseIfSet(&w, "-w", f.W, client.ParseLevel),
		ParseIfSet(&durability, "--durability", f.Durability, client.ParseDurability),
	); err != nil {
		return nil, err
	}
	opts := []client.CallOption{
		client.R(cmp.Or(r, both)), client.W(cmp.Or(w, both)), client.WithDurability(durability),
	}
	switch {
	case f.strict:
		opts = append(opts, client.Strict())
	case f.sloppy:
		opts = append(opts, client.Sloppy())
	}
	return opts, nil
}

// ReadOptions returns the options for the reads of a command that also writes.
func (f *Consistency) ReadOptions() ([]client.CallOption, error) {
	reads := Consistency{R: cmp.Or(f.R, f.Level), sloppy: f.sloppy, strict: f.strict}
	return reads.Options()
}

// WriteOptions returns the options for the writes of a command that also reads.
func (f *Consistency) WriteOptions() ([]client.CallOption, error) {
	writes := *f
	writes.R = ""
	return writes.Options()
}
