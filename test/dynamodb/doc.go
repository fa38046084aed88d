// Package dynamodb tests the DynamoDB API of real server processes with unmodified clients. It is a
// separate module so that the server does not depend on the AWS SDK.
//
// Every client has an explicit loopback endpoint and static credentials. None reads the user's AWS
// configuration or uses a proxy.
package dynamodb
