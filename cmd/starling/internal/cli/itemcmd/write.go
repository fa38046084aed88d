package itemcmd

import (
	"context"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func setCommand(env *cmdenv.Env) *cobra.Command {
	f := requestFlags{env: env}
	cmd := &cobra.Command{
		Use:   "set KEY VALUE",
		Short: "Write a value, replacing the item's current value",
		Long: `Write a value, replacing the item's current value and any siblings. Pass - as KEY or VALUE to read
it from stdin, byte for byte. With --ttl, the value expires after the given time.

In a linearizable bucket, the --if-* flags make the command a conditional write (compare-and-set),
and --fence checks a fencing token. The exit code is 7 if the condition is not met.`,
		Example: `  starling set greeting hello
  starling set note:42 '{"text": "call Bob"}' -w all --explain
  starling set photo --file photo.jpg
  starling set session:7f3a '{"user": 42}' --ttl 10m
  starling set user:ann '{"plan": "free"}' -b accounts --if-absent`,
	}
	configureWriteCommand(env, cmd, &f, (*client.Client).Set)
	f.addReadLevelFlag(cmd)
	return cmd
}

func putCommand(env *cmdenv.Env) *cobra.Command {
	f := requestFlags{env: env}
	cmd := &cobra.Command{
		Use:   "put KEY VALUE",
		Short: "Write a value without overwriting concurrent writes",
		Long: `Write a value without overwriting concurrent writes. Pass - as KEY or VALUE to read it from stdin,
byte for byte.

With --context, the value replaces only the versions that you read when you obtained that causal
context. Without --context, it becomes a sibling of any existing values; use starling set to
overwrite them. The TTL is measured from the timestamp that the coordinator assigns to the write.

In a linearizable bucket, the --if-* flags make the command a conditional write (compare-and-set).`,
		Example: `  starling put note:42 '{"text": "call Bob"}' --context CONTEXT
  starling put photo - < photo.jpg
  starling put -b readings sensor-7 21.5 --sort 2026-01-31T12:00:00Z`,
	}
	configureWriteCommand(env, cmd, &f, (*client.Client).Put)
	f.addContextFlag(cmd)
	return cmd
}

// configureWriteCommand adds the flags, argument validation and RunE that the set and put commands
// share. store is the client method that performs the write.
func configureWriteCommand(env *cmdenv.Env, cmd *cobra.Command, f *requestFlags,
	store func(*client.Client, context.Context, string, client.Key, []byte,
		...client.CallOption) (*client.Written, error),
) {
	file := cmd.Flags().String("file", "", "read the value from this file")
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		switch {
		case *file != "" && len(args) == 2:
			return cmdenv.Usagef("--file and VALUE are mutually exclusive")
		case *file == "" && len(args) == 1:
			return cmdenv.Usagef("VALUE is missing: pass a value, pass - to read from stdin, or use --file")
		case *file != "":
			return cobra.ExactArgs(1)(cmd, args)
		}
		return cobra.ExactArgs(2)(cmd, args)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		key, err := f.key(args[0])
		if err != nil {
			return err
		}
		var value []byte
		if *file != "" {
			value, err = readFile(*file)
		} else {
			value, err = env.ReadArgument(args[1], "VALUE")
		}
		if err != nil {
			return err
		}
		return f.withClient(cmd, func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
			if len(args) > 1 {
				f.warnIfBucketName(cmd, c, key)
			}
			stored, err := toStoredKey(ctx, c, f.bucket, key)
			if err != nil {
				return err
			}
			written, err := store(c, ctx, f.bucket, stored, value, opts...)
			if err != nil {
				return err
			}
			return showWriteResult(env, f, key, "stored", written)
		})
	}
	f.addItemFlags(cmd)
	f.AddWriteFlags(cmd)
	f.addTTLFlags(cmd)
	f.addExplainFlag(cmd)
	f.addSessionFlag(cmd)
	f.addConditionFlags(cmd)
}

// readFile reads a value from a file.
func readFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, cmdenv.Usagef("--file: %w", err)
	}
	value, err := cmdenv.ReadValue(f, path)
	_ = f.Close() // opened read-only
	if err != nil {
		return nil, fmt.Errorf("--file: %w", err)
	}
	return value, nil
}

func deleteCommand(env *cmdenv.Env) *cobra.Command {
	f := requestFlags{env: env}
	var ranged rangeDeleteFlags
	cmd := &cobra.Command{
		Use:   "delete KEY...",
		Short: "Delete one or more items",
		Long: `Delete one or more items, with all versions that a read would return now. Deleting an item that does
not exist is not an error. Every argument is a key; -b selects the bucket, and --sort a sort key.
--all, --prefix, --from and --to delete many items of one partition key, which also clears a set or
map. Such a delete is not atomic, takes at least a second, and spares later writes.`,
		Example: `  starling delete note:42 note:43
  starling delete -b messages ann --all`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("context") && f.causalContext == "" {
				return cmdenv.Usagef("--context is empty; to delete all versions, omit it")
			}
			if len(args) > 1 && f.causalContext != "" {
				return cmdenv.Usagef("--context applies to a single item: delete the items one at a time")
			}
			keys, err := f.keys(args)
			if err != nil {
				return err
			}
			if ranged.isSet(cmd) {
				return ranged.run(cmd, &f, keys)
			}
			return f.withClient(cmd, func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
				if err := f.rejectBucketName(cmd, c, keys); err != nil {
					return err
				}
				stored, err := f.keysToDelete(ctx, c, keys)
				if err != nil {
					return err
				}
				for i, key := range keys {
					written, err := c.Delete(ctx, f.bucket, stored[i], opts...)
					if err != nil {
						return fmt.Errorf("%w%s", err, partialDeleteSuffix(keys, i))
					}
					verb := "deleted from bucket " + f.printableBucket()
					if len(keys) > 1 {
						verb = key.String() + " " + verb
					}
					if err := showWriteResult(env, &f, key, verb, written); err != nil {
						return err
					}
					if hint := sortKeyAdvice(ctx, env, c, f.bucket, key); hint != "" {
						env.FlushNotef("%s\nThese items remain. To delete them too, add --all.", hint)
					}
				}
				return nil
			})
		},
	}
	f.addItemFlags(cmd)
	f.addReadLevelFlag(cmd)
	f.AddWriteFlags(cmd)
	f.addContextFlag(cmd)
	f.addExplainFlag(cmd)
	f.addSessionFlag(cmd)
	f.addConditionFlags(cmd)
	ranged.add(cmd)
	return cmd
}

// partialDeleteSuffix returns an error suffix that describes how far a multi-item delete got before
// it failed.
func partialDeleteSuffix(keys []client.Key, failed int) string {
	if len(keys) == 1 {
		return ""
	}
	return fmt.Sprintf("; stopped at item %s (%d of %d) after deleting the preceding items",
		keys[failed], failed+1, len(keys))
}

func showWriteResult(env *cmdenv.Env, f *requestFlags, key client.Key, verb string, w *client.Written) error {
	env.CommandResponse = w
	if w.Versions > 1 {
		env.Notef("The item now has %d concurrent versions (siblings). To view and resolve them, run: %s",
			w.Versions, f.suggestedCommandLine("get", key, ""))
	}
	switch env.Output {
	case cmdenv.Raw:
		return explainOnStderr(env, w.Explain)
	case cmdenv.JSON:
		return env.WriteJSON(render.NewWriteResult(f.bucket, w))
	}
	fmt.Fprintf(env.Stdout, "%s on %s", verb, humanize.Plural(w.Acknowledged, "replica", "replicas"))
	if w.Fallbacks > 0 {
		fmt.Fprintf(env.Stdout, ", including %s for unreachable owners",
			humanize.Plural(w.Fallbacks, "fallback", "fallbacks"))
	}
	if !w.Expires.IsZero() {
		fmt.Fprintf(env.Stdout, "; expires at %s", humanize.Time(w.Expires))
	}
	fmt.Fprintln(env.Stdout)
	showExplain(env.Stdout, w.Explain)
	return nil
}

// addReadLevelFlag adds -r, the read consistency level, to a write command that first reads the
// item to find the versions to replace.
func (f *requestFlags) addReadLevelFlag(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&f.R, "read", "r", "",
		"consistency level for reading the item's current versions before the write (same values as -w; with 1, a single owner is enough)")
}
