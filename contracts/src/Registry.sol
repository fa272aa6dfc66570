// SPDX-License-Identifier: MIT
pragma solidity 0.8.39;

/**
 * @title Registry
 * @notice Stores entries that clients of etcd can read and watch. Each account and contract has its own. The genesis
 * block has this contract at 0x0000000000000000000000000000001ed6e40002.
 *
 * The key-value store of the same network shows each entry as `/evm/<owner>/<key>`, if its parameter `evm` is true.
 *
 * @dev An entry with an empty value does not exist. So the storage of this contract has the same entries as the
 * key-value store.
 */
contract Registry {
    mapping(address owner => mapping(bytes key => bytes value)) private _entries;

    /// @notice `owner` has set the entry `key` to `value`, or removed it if `value` is empty.
    event EntryChanged(address indexed owner, bytes key, bytes value);

    /// @notice Sets an entry of the caller. An empty value removes the entry. Emits {EntryChanged}.
    function set(bytes calldata key, bytes calldata value) external {
        _entries[msg.sender][key] = value;
        emit EntryChanged(msg.sender, key, value);
    }

    /// @notice The value of an entry; empty if there is none.
    function get(address owner, bytes calldata key) external view returns (bytes memory) {
        return _entries[owner][key];
    }
}
