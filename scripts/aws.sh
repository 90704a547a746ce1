# Installs the programs that test the AWS port, for scripts/setup.
# shellcheck shell=bash

# Installs boto3, the AWS CLI, PynamoDB and Celery, and moto's test suites. None of them goes on the PATH.
install_aws_clients() {
    python_environment "$AWS_CLIENTS/python" tests/e2e/programs/aws/requirements.txt
    python_sources "$AWS_CLIENTS" tests/e2e/programs/aws/sources.txt
}
