// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.39;

/// @title Vault
/// @notice Fails in each way that a test suite can expect.
contract Vault {
    uint256 public immutable opensAt;
    uint8 public count;

    event Opened(uint256 time, uint256 blockNumber);

    error VaultClosed(uint256 opensAt);

    constructor(uint256 opensAt_) {
        require(opensAt_ > block.timestamp, "in the past");
        opensAt = opensAt_;
    }

    function open() external {
        if (block.timestamp < opensAt) revert VaultClosed(opensAt);
        emit Opened(block.timestamp, block.number);
    }

    function add(uint8 n) external {
        require(n > 0, "nothing to add");
        count += n;
    }
}
