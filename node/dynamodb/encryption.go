package dynamodb

import "github.com/starling-db/starling/node/dynamodb/table"

// sseSpecification requests server-side encryption. It is nil if the request lacks the parameter.
type sseSpecification struct {
	Enabled        bool
	SSEType        string `check:"enum=KMS"`
	KMSMasterKeyId string `check:"max=2048"`
}

func (in *sseSpecification) check(volumesAreEncrypted bool) error {
	switch {
	case in == nil, *in == sseSpecification{}:
		return nil
	case !in.Enabled:
		return invalidf("SSESpecification can have SSEType or KMSMasterKeyId only if Enabled is true")
	case !volumesAreEncrypted:
		return invalidf("SSESpecification requires encrypted data volumes, and Starling does not encrypt them; " +
			"once they are encrypted, start the nodes with --encrypted-volumes on")
	}
	return nil
}

func (in *sseSpecification) applyTo(s *table.Schema) {
	switch {
	case in == nil:
	case in.Enabled:
		s.Encryption = &table.Encryption{KeyID: in.KMSMasterKeyId}
	default:
		s.Encryption = nil
	}
}

type sseDescription struct {
	Status, SSEType string
	KMSMasterKeyArn string `json:",omitempty"`
}

// describeEncryption returns the key as it was given, because provisioning tools compare the two.
func describeEncryption(e *table.Encryption) *sseDescription {
	if e == nil {
		return nil
	}
	return &sseDescription{Status: "ENABLED", SSEType: "KMS", KMSMasterKeyArn: e.KeyID}
}
