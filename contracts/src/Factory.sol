// SPDX-License-Identifier: MIT
pragma solidity 0.8.39;

import {Box} from "./Box.sol";

/// @title Factory
/// @notice A sample: creates boxes for any caller. Under RESTRICT_DEPLOY the sender of the transaction needs DEPLOY,
/// since contracts created by a factory count as the sender's (see Permissions).
contract Factory {
    /// @notice `creator` created `box`.
    event BoxCreated(Box indexed box, address indexed creator, uint256 value);

    /// @notice Creates a box with CREATE. Emits {BoxCreated}.
    function create(uint256 value) external returns (Box box) {
        box = new Box(value);
        emit BoxCreated(box, msg.sender, value);
    }

    /// @notice Creates a box with CREATE2, at the address that {boxAddress} returns. Reverts without data if that box
    /// exists. Emits {BoxCreated}.
    function create2(bytes32 salt, uint256 value) external returns (Box box) {
        box = new Box{salt: salt}(value);
        emit BoxCreated(box, msg.sender, value);
    }

    /// @notice The address of a box from {create2} (EIP-1014).
    function boxAddress(bytes32 salt, uint256 value) external view returns (address) {
        bytes32 initCodeHash = keccak256(abi.encodePacked(type(Box).creationCode, abi.encode(value)));
        return address(
            uint160(uint256(keccak256(abi.encodePacked(bytes1(0xff), address(this), salt, initCodeHash))))
        );
    }
}
