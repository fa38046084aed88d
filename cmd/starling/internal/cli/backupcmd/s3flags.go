package backupcmd

import (
	"github.com/spf13/cobra"

	"github.com/starling-db/starling/internal/backup/store"
)

// credentialsHelp describes the values of --credentials-source.
const credentialsHelp = `--credentials-source (on nodes, --archive-credentials-source) selects the only source of S3
credentials that is used. Credentials that expire are renewed.
  static        --credentials (keys or credential_process), or else AWS_ACCESS_KEY_ID
  web-identity  AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE; outside Amazon, AWS_ENDPOINT_URL_STS
  container     AWS_CONTAINER_CREDENTIALS_RELATIVE_URI or _FULL_URI (ECS, EKS Pod Identity)
  instance      the EC2 instance role (IMDSv2); refused if AWS_EC2_METADATA_DISABLED is true`

// s3Flags holds the flags that configure access to one archive in S3.
type s3Flags struct {
	credentialsFile, credentialsSource, caFile string
}

func (f *s3Flags) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.credentialsFile, "credentials", "",
		"S3 credentials file in the format of ~/.aws/credentials (default: "+
			"AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY)")
	cmd.Flags().StringVar(&f.credentialsSource, "credentials-source", "",
		"source of S3 credentials: static, web-identity, container or instance (default: static)")
	cmd.Flags().StringVar(&f.caFile, "archive-ca", "",
		"PEM file of private CA certificates to trust for the S3 endpoint")
}

// registerDestination adds the flags for the destination of a copy.
func (f *s3Flags) registerDestination(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.credentialsFile, "to-credentials", "",
		"S3 credentials file for the destination (use --credentials for the source)")
	cmd.Flags().StringVar(&f.credentialsSource, "to-credentials-source", "",
		"like --credentials-source, for the destination")
	cmd.Flags().StringVar(&f.caFile, "to-archive-ca", "", "like --archive-ca, for the destination")
}

func (f s3Flags) options() store.Options {
	return store.Options{CredentialsSource: f.credentialsSource, CredentialsFile: f.credentialsFile, CAFile: f.caFile}
}
