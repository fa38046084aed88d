package main

import (
	"cmp"
	"context"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
)

// defaultBucket always exists.
const defaultBucket = "default"

// levelHelp lists what -r and -w may be.
const levelHelp = "a number, quorum, all, local_one, local_quorum or each_quorum"

// callFlags are the flags of one request.
type callFlags struct {
	app            *app
	bucket         string
	sort           string
	context        string
	r, w           string
	consistency    string
	sloppy, strict bool
	durability     string
	ttl            lifetime
	keepTTL        bool
	explain        bool
	condition      condition
}

// item adds the flags that complete the address of an item.
func (f *callFlags) item(cmd *cobra.Command) {
	f.inBucket(cmd)
	cmd.Flags().StringVar(&f.sort, "sort", "", "sort key, which orders the items of one partition key")
}

func (f *callFlags) inBucket(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&f.bucket, "bucket", "b", defaultBucket, "bucket")
}

// read adds the flags of a read.
func (f *callFlags) read(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&f.r, "read", "r", "", "replicas to wait for: "+levelHelp)
	f.either(cmd)
}

// write adds the flags of a write.
func (f *callFlags) write(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&f.w, "write", "w", "", "replicas to wait for: "+levelHelp)
	cmd.Flags().StringVar(&f.durability, "durability", "", "when a replica acknowledges: sync (after an fsync) or memory")
	f.either(cmd)
}

func (f *callFlags) either(cmd *cobra.Command) {
	if cmd.Flags().Lookup("consistency") != nil {
		return
	}
	flags := cmd.Flags()
	flags.StringVar(&f.consistency, "consistency", "", "set both -r and -w")
	flags.BoolVar(&f.sloppy, "sloppy", false, "let other nodes stand in for owners that can't be reached (the default)")
	flags.BoolVar(&f.strict, "strict", false, "count only answers of owners")
	cmd.PreRunE = func(*cobra.Command, []string) error { // before anything is read, which may take long
		_, err := f.options()
		return err
	}
}

// expiring adds --ttl and --keep-ttl.
func (f *callFlags) expiring(cmd *cobra.Command) {
	cmd.Flags().Var(&f.ttl, "ttl", "time until the value expires, such as 90s or 24h, or none (default: what the bucket says)")
	cmd.Flags().BoolVar(&f.keepTTL, "keep-ttl", false,
		"keep the expiration time of the current value; --ttl then applies only to a new item")
}

// seen adds --context.
func (f *callFlags) seen(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.context, "context", "", "context that a read printed: replace only what that read returned")
}

// trace adds --explain.
func (f *callFlags) trace(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.explain, "explain", false, "show which replicas were asked and what they did")
}

// options are the call options that the flags stand for.
func (f *callFlags) options() ([]client.CallOption, error) {
	if f.strict && f.sloppy {
		return nil, misused("--sloppy and --strict exclude each other")
	}
	var both, r, w client.Level
	var durability client.Durability
	var seen client.Context
	if err := cmp.Or(
		parseFlag(&both, "--consistency", f.consistency, client.ParseLevel),
		parseFlag(&r, "-r", f.r, client.ParseLevel),
		parseFlag(&w, "-w", f.w, client.ParseLevel),
		parseFlag(&durability, "--durability", f.durability, client.ParseDurability),
		parseFlag(&seen, "--context", f.context, client.ParseContext),
	); err != nil {
		return nil, err
	}
	opts := []client.CallOption{
		client.R(cmp.Or(r, both)), client.W(cmp.Or(w, both)), client.WithDurability(durability), client.WithContext(seen),
	}
	switch {
	case f.strict:
		opts = append(opts, client.Strict())
	case f.sloppy:
		opts = append(opts, client.Sloppy())
	}
	switch {
	case f.ttl.none:
		opts = append(opts, client.NoTTL())
	case f.ttl.set():
		opts = append(opts, client.TTL(f.ttl.time))
	}
	if f.keepTTL {
		opts = append(opts, client.KeepTTL())
	}
	if f.explain {
		opts = append(opts, client.WithExplain())
	}
	return opts, nil
}

// readOptions returns the options for the reads of a command that also writes.
func (f *callFlags) readOptions() ([]client.CallOption, error) {
	reads := callFlags{r: cmp.Or(f.r, f.consistency), sloppy: f.sloppy, strict: f.strict}
	return reads.options()
}

// writeOptions returns the options for the writes of a command that also reads.
func (f *callFlags) writeOptions() ([]client.CallOption, error) {
	writes := *f
	writes.r = ""
	return writes.options()
}

// withClient runs a call with the options of the flags.
func (f *callFlags) withClient(cmd *cobra.Command, call func(context.Context, *client.Client, ...client.CallOption) error) error {
	opts, err := f.options()
	if err != nil {
		return err
	}
	conditions, err := f.condition.options(cmd)
	if err != nil {
		return err
	}
	opts = append(opts, conditions...)
	return f.app.withClient(cmd.Context(), func(c *client.Client) error { return call(cmd.Context(), c, opts...) })
}

// key is the item that a KEY argument and --sort name.
func (f *callFlags) key(arg string) (client.Key, error) {
	partition, err := f.app.argument(arg, "KEY")
	if err != nil {
		return client.Key{}, err
	}
	return client.Key{Partition: partition, Sort: []byte(f.sort)}, nil
}

// keys are the items that KEY arguments and --sort name.
func (f *callFlags) keys(args []string) ([]client.Key, error) {
	keys := make([]client.Key, len(args))
	for i, arg := range args {
		var err error
		if keys[i], err = f.key(arg); err != nil {
			return nil, err
		}
	}
	return keys, nil
}

// parseFlag reads the value of a flag, if it was given.
func parseFlag[T any](to *T, name, value string, parse func(string) (T, error)) (err error) {
	if value == "" {
		return nil
	}
	if *to, err = parse(value); err != nil {
		return misused("%s: %w", name, err)
	}
	return nil
}
