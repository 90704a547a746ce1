# Installs the programs that test the AWS and S3 ports, for scripts/setup.
# shellcheck shell=bash

DEBIAN_AWS_RELEASE=2.9.19
RCLONE_RELEASE=1.73.3
RESTIC_RELEASE=0.18.1
VAULT_RELEASE=1.21.4

# Unpacks Debian 12's AWS CLI, which speaks SQS's query protocol, with its Python and its libraries.
install_debian_aws() (
    release="$DEBIAN_AWS_RELEASE" directory="$AWS_CLIENTS/debian"
    [[ ! -e "$directory/.complete-$release" ]] || return 0
    say "installing Debian's AWS CLI into $directory"
    enter_temporary_directory
    debian_get deb bookworm install --download-only --no-install-recommends "awscli=$release-*" ||
        die "cannot download the AWS CLI $release from Debian 12"
    unpack_afresh "$directory" archives/{awscli,python3,libpython3}*.deb
    printf '#!/bin/bash\nexec %q -I %q "$@"\n' "$directory"/usr/bin/{python3,aws} >aws
    install -t "$directory" aws
    touch "$directory/.complete-$release"
)

# Installs a package of conda-forge as $AWS_CLIENTS/NAME.
#   install_conda_client NAME RELEASE
install_conda_client() {
    local name="$1" release="$2"
    conda_install "$CACHE/$name-$release" "$name=$release" ||
        die "the deep tier needs $name $release; install micromamba to get it from conda-forge"
    mkdir -p "$AWS_CLIENTS"
    ln -sfn "$CACHE/$name-$release" "$AWS_CLIENTS/$name"
}

install_s3_clients() {
    install_conda_client rclone "$RCLONE_RELEASE"
    install_conda_client restic "$RESTIC_RELEASE"
    python_environment "$AWS_CLIENTS/deltalake" tests/e2e/programs/s3/requirements.txt
    python_environment "$AWS_CLIENTS/links" tests/e2e/programs/s3/requirements-links.txt
}

# Installs bin/tofu, and the AWS provider in the filesystem mirror plugins/. They take 1.5 GB.
install_opentofu() {
    conda_install "$OPENTOFU" "opentofu=$OPENTOFU_RELEASE" "terraform-provider-aws=$AWS_PROVIDER_RELEASE" ||
        die "cannot install OpenTofu from conda-forge; it needs micromamba, mamba or conda"
}

# Installs all these, boto3, the AWS CLI, PynamoDB, Celery and moto's test suites. None of them goes on the PATH.
install_aws_clients() {
    install_opentofu
    install_conda_client vault "$VAULT_RELEASE"
    install_s3_clients
    install_debian_aws
    python_environment "$AWS_CLIENTS/python" tests/e2e/programs/aws/requirements.txt
    python_sources "$AWS_CLIENTS" tests/e2e/programs/aws/sources.txt
}
