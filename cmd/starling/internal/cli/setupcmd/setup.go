package setupcmd

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// New returns the "setup" command.
func New(env *cmdenv.Env) *cobra.Command {
	var r request
	var finish, encrypt bool
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "setup DIR",
		Short: "Set up a production cluster with TLS, backups and self-healing",
		Long: `Write the settings, certificates and keys of each machine to DIR/NAME, and print the commands that install
them. DIR/admin gets the CA and copies of the keys. The cluster is named after DIR. Every form can be repeated,
and none replaces a file that you edited. --rotate repeats its phase until --finish has seen it on every node.

Only --finish contacts the nodes. It checks that they use the files, joins new ones, creates the bucket for leases,
enables backups and self-healing unless you have turned them off, and runs doctor. The exit code is 9 if a wait or
a check fails. It is 7 if DIR lacks a running node, or if the cluster is new and the archive has another one.`,
		Example: `  starling setup shop --nodes db1=10.0.0.1,db2=10.0.0.2,db3=10.0.0.3 --spares db4=10.0.0.4 \
    --archive s3://backups/shop --credentials s3.ini
  starling setup shop --finish
  starling setup shop --set log-level=debug
  starling setup shop --rotate archive-key --archive s3://backups/shop2`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkFlags(cmd, args[0], finish, wait); err != nil {
				return err
			}
			d := directory{env, args[0]}
			if finish {
				return d.finish(cmd.Context(), wait)
			}
			if cmd.Flags().Changed("encrypt") {
				r.encrypt = &encrypt
			}
			return d.write(cmd.Context(), r)
		},
	}
	f := cmd.Flags()
	f.StringSliceVar(&r.nodes, "nodes", nil, "the members, each as NAME=HOST or NAME=HOST@ZONE; a new cluster needs three")
	f.StringSliceVar(&r.spares, "spares", nil, "machines that stand by to replace a dead member of their zone, in the same form")
	f.StringSliceVar(&r.forget, "forget", nil, "names of machines that are gone or get a new address; '*' starts a new cluster with the same keys")
	f.StringVar(&r.archive, "archive", "", "where the backups go: s3://BUCKET/PREFIX, a shared directory, or none")
	f.BoolVar(&r.archiveIsShared, "shared-archive", false, "confirm that all machines, and this one, mount the archive's directory")
	f.StringVar(&r.credentialsFile, "credentials", "", "S3 credentials file in the format of ~/.aws/credentials, which every machine gets")
	f.StringVar(&r.credentialsSource, "credentials-source", "", "source of S3 credentials on every machine; see starling backup init --help")
	f.StringVar(&r.archiveCAFile, "archive-ca", "", "PEM file of private CA certificates to trust for the S3 endpoint")
	f.BoolVar(&encrypt, "encrypt", false, "create a key that encrypts the nodes' data directories")
	f.BoolVar(&r.renew, "renew", false, "renew the certificates of the nodes and of admin for a year")
	f.StringArrayVar(&r.settings, "set", nil, "a server setting for all nodes, as KEY=VALUE, or KEY= for its default; can be repeated")
	f.StringSliceVar(&r.hosts, "host", nil, "names or addresses to add to every node's certificate, such as a load balancer's")
	f.StringVar(&r.rotate, "rotate", "", "begin or continue to replace a key: data-key, archive-key (with a new --archive) or ca")
	f.BoolVar(&finish, "finish", false, "complete the running cluster")
	f.DurationVar(&wait, "wait", 10*time.Minute, "with --finish, how long to wait for the nodes and for each later step")
	f.VisitAll(func(flag *pflag.Flag) {
		if flag.Value.Type() == "string" {
			flag.Value = singleValue{flag.Value, flag}
		}
	})
	return cmd
}

// singleValue rejects a second value, which would silently replace the first.
type singleValue struct {
	pflag.Value
	flag *pflag.Flag
}

func (v singleValue) Set(text string) error {
	if v.flag.Changed && text != v.String() {
		return fmt.Errorf("--%s is repeated, but takes only one value", v.flag.Name)
	}
	return v.Value.Set(text)
}

// checkFlags rejects the flags that the chosen form of the command would ignore.
func checkFlags(cmd *cobra.Command, dir string, finish bool, wait time.Duration) (err error) {
	cmd.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) {
		switch {
		case !f.Changed || f.Name == "finish":
		case f.Name == "wait" && !finish:
			err = cmdenv.Usagef("--wait requires --finish")
		case f.Name != "wait" && finish:
			err = cmdenv.Usagef("--%s cannot be combined with --finish; run the command with it first, and install the files", f.Name)
		case f.Value.String() == "" || f.Value.String() == "[]":
			err = cmdenv.Usagef("--%s must not be empty", f.Name)
		}
	})
	switch {
	case dir == "":
		return cmdenv.Usagef("DIR must not be empty")
	case wait < 0:
		return cmdenv.Usagef("invalid --wait %v: must not be negative", wait)
	}
	return err
}
