package dynamodb

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
)

func TestEncryptionNeedsDeclaration(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		const name = `"TableName":"secrets"`
		const enabled = name + `,"SSESpecification":{"Enabled":true}`
		c := startCluster(t, 1, "")
		rejected := c.do("CreateTable", "%s,%s", enabled, simpleSchema).wantError(validationError)
		if !strings.Contains(rejected.body, "--encrypted-volumes") {
			t.Errorf("%s does not name the setting", rejected.body)
		}

		c.cluster.Stop(0)
		c.transport.CloseIdleConnections()
		c.cluster.Configure(0, func(cfg *config.Config) { cfg.EncryptedVolumes = true })
		c.cluster.Start(0)
		c.cluster.WaitReady()
		c.do("CreateTable", "%s,%s", enabled, simpleSchema).
			wantOK(`TableDescription.SSEDescription={"SSEType":"KMS","Status":"ENABLED"}`)
		const update = name + `,"SSESpecification":{%s}`
		c.do("UpdateTable", update, `"Enabled":true,"SSEType":"KMS","KMSMasterKeyId":"arn:key"`).wantOK()
		c.do("UpdateTable", update, `"Enabled":true,"SSEType":"AES256"`).wantError(validationError)
		c.do("UpdateTable", update, `"KMSMasterKeyId":"arn:other"`).wantError(validationError)
		c.do("UpdateTable", name+`,"TableClass":"STANDARD"`).wantOK()
		c.do("DescribeTable", name).wantOK("Table.SSEDescription.KMSMasterKeyArn=arn:key")
		c.do("UpdateTable", update, `"Enabled":false`).wantOK()
		c.do("DescribeTable", name).wantOK("Table.SSEDescription=")
	})
}
