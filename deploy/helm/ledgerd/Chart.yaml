apiVersion: v2
name: ledgerd
description: The members of one ledgerd network, each with its own volume
# The version of the chart's templates. The value `image` chooses the version of ledgerd.
version: 1.1.0
kubeVersion: ">=1.25.0-0"
