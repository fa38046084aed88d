// Package dynamodb tests the DynamoDB API of real server processes with unmodified clients. It is a
// separate module so that the server does not depend on the AWS SDK.
//
// The tests run three servers with aws-sdk-go-v2 and guregu/dynamo, and with Debian's awscli and
// python3-boto3 if they are installed. Most cases are scripts in testdata, whose format
// script_test.go describes. The expected results follow AWS's documentation and have not been
// checked against DynamoDB itself.
//
// Every client has an explicit loopback endpoint and static credentials. None reads the user's AWS
// configuration or uses a proxy.
package dynamodb
