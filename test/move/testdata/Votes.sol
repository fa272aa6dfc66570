// SPDX-License-Identifier: MIT
pragma solidity 0.8.39;

/// A token with checkpoints by block number, as in OpenZeppelin's ERC20Votes, which does not compile for old rules.
contract Votes {
    struct Checkpoint {
        uint48 number;
        uint208 votes;
    }

    error CheckpointUnorderedInsertion();

    event Transfer(address indexed from, address indexed to, uint256 value);

    mapping(address => Checkpoint[]) private checkpoints;

    /// What the last transfer has seen of its block. So the state root depends on these values.
    bytes32 public parentHash;
    bytes32 public olderHash;
    address public coinbase;
    uint256 public time;

    constructor() {
        push(msg.sender, 1e24);
        emit Transfer(address(0), msg.sender, 1e24);
    }

    function transfer(address to, uint256 value) external returns (bool) {
        push(msg.sender, balanceOf(msg.sender) - value);
        push(to, balanceOf(to) + value);
        (parentHash, olderHash) = (blockhash(block.number - 1), blockhash(block.number > 3 ? block.number - 4 : 0));
        (coinbase, time) = (block.coinbase, block.timestamp);
        emit Transfer(msg.sender, to, value);
        return true;
    }

    function balanceOf(address account) public view returns (uint256) {
        return getPastVotes(account, type(uint48).max);
    }

    function getPastVotes(address account, uint256 number) public view returns (uint256) {
        Checkpoint[] storage list = checkpoints[account];
        for (uint256 i = list.length; i > 0; i--) {
            if (list[i - 1].number <= number) return list[i - 1].votes;
        }
        return 0;
    }

    function push(address account, uint256 votes) private {
        Checkpoint[] storage list = checkpoints[account];
        if (list.length > 0) {
            Checkpoint storage last = list[list.length - 1];
            if (last.number > block.number) revert CheckpointUnorderedInsertion();
            if (last.number == block.number) {
                last.votes = uint208(votes);
                return;
            }
        }
        list.push(Checkpoint(uint48(block.number), uint208(votes)));
    }
}
