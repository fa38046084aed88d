package itemcmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
)

// defaultBucket is the bucket to use if the user names none. Every cluster has it.
const defaultBucket = "default"

// requestFlags holds the flags that configure a request.
type requestFlags struct {
	env     *cmdenv.Env
	bucket  string
	sortKey string
	base64  cmdflag.Base64
	// causalContext is the value of --context: an encoded causal context from an earlier read.
	causalContext string
	cmdflag.Consistency
	ttl       cmdflag.TTL
	keepTTL   bool
	explain   bool
	condition conditionFlags

	// sessionFile is the value of --session: a file that holds the token for session guarantees,
	// such as read-your-writes, between commands.
	sessionFile string
}

// addItemFlags adds --bucket and --sort, which together with the KEY argument identify an item.
func (f *requestFlags) addItemFlags(cmd *cobra.Command) {
	f.addBucketFlag(cmd)
	cmd.Flags().StringVar(&f.sortKey, "sort", "", "sort key of the item")
}

func (f *requestFlags) addBucketFlag(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&f.bucket, "bucket", "b", defaultBucket, "bucket name")
}

// addTTLFlags adds --ttl and --keep-ttl.
func (f *requestFlags) addTTLFlags(cmd *cobra.Command) {
	cmd.Flags().Var(&f.ttl, "ttl", "time to live of the value, such as 90s or 24h, or none (default: the bucket's TTL)")
	cmd.Flags().BoolVar(&f.keepTTL, "keep-ttl", false,
		"keep the expiration time of the current value; --ttl then applies only to a new item")
}

// addContextFlag adds --context.
func (f *requestFlags) addContextFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.causalContext, "context", "",
		"causal context from an earlier read; replace only the item versions that the read returned")
	cmd.PreRunE = func(*cobra.Command, []string) error { // validate before reading input, which can be slow
		_, err := f.options()
		return err
	}
}

// addExplainFlag adds --explain.
func (f *requestFlags) addExplainFlag(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.explain, "explain", false, "trace the request: show each replica contacted and its response")
}

// clientCall sends the requests of a command, with the given options.
type clientCall = func(context.Context, *client.Client, ...client.CallOption) error

// withClient opens a client and runs call with the options that the flags specify.
func (f *requestFlags) withClient(cmd *cobra.Command, call clientCall) error {
	opts, err := f.options()
	if err != nil {
		return err
	}
	conditions, err := f.condition.options(cmd)
	if err != nil {
		return err
	}
	opts = append(opts, conditions...)
	return f.env.WithClient(cmd.Context(), func(c *client.Client) error {
		if cmd.Flags().Changed("session") {
			return f.runInSession(cmd.Context(), c, opts, call)
		}
		return call(cmd.Context(), c, opts...)
	})
}

// key returns the item key specified by a KEY argument and --sort.
func (f *requestFlags) key(arg string) (client.Key, error) {
	partition, err := f.env.ReadArgument(arg, "KEY")
	if err != nil {
		return client.Key{}, err
	}
	return f.base64.Decode(client.Key{Partition: partition, Sort: []byte(f.sortKey)})
}

// keys returns the item keys specified by KEY arguments and --sort.
func (f *requestFlags) keys(args []string) ([]client.Key, error) {
	keys := make([]client.Key, len(args))
	for i, arg := range args {
		var err error
		if keys[i], err = f.key(arg); err != nil {
			return nil, err
		}
	}
	return keys, nil
}

// options converts the flags to call options. The flags of a conditional write are converted
// separately, by conditionFlags.options.
func (f *requestFlags) options() ([]client.CallOption, error) {
	opts, err := f.Consistency.Options()
	if err != nil {
		return nil, err
	}
	var causalContext client.Context
	if err := cmdflag.ParseIfSet(&causalContext, "--context", f.causalContext, client.ParseContext); err != nil {
		return nil, err
	}
	opts = append(opts, client.WithContext(causalContext))
	switch {
	case f.ttl.None:
		opts = append(opts, client.NoTTL())
	case f.ttl.IsSet():
		opts = append(opts, client.TTL(f.ttl.Duration))
	}
	if f.keepTTL {
		opts = append(opts, client.KeepTTL())
	}
	if f.explain {
		opts = append(opts, client.WithExplain())
	}
	return opts, nil
}
