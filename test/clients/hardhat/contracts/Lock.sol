// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.39;

/// @title Lock
/// @notice Holds ether for its owner until a time has come, as the sample contract of Hardhat does.
contract Lock {
    uint256 public immutable unlockTime;
    address payable public immutable owner;

    event Withdrawal(uint256 amount, uint256 when);

    constructor(uint256 unlockTime_) payable {
        require(block.timestamp < unlockTime_, "Unlock time should be in the future");
        unlockTime = unlockTime_;
        owner = payable(msg.sender);
    }

    /// @notice Pays everything to the owner, who alone may ask for it, from the unlock time on.
    function withdraw() external {
        require(block.timestamp >= unlockTime, "You can't withdraw yet");
        require(msg.sender == owner, "You aren't the owner");
        emit Withdrawal(address(this).balance, block.timestamp);
        (bool paid,) = owner.call{value: address(this).balance}("");
        require(paid, "The owner takes no ether");
    }
}
