// SPDX-License-Identifier: MIT
pragma solidity 0.8.37;

/**
 * @title Permissions
 * @notice Stores which accounts may send transactions, create contracts, and administer this contract. The
 * genesis block has it at 0x0000000000000000000000000000001Ed6E40001.
 *
 * @dev Nodes read the storage of this contract directly at the turn of each transaction, without calling it. The
 * layout is therefore part of the protocol and never changes. A base contract must not have storage.
 *
 *   slot 0   mapping(address => uint256)   flags of an account: SEND | DEPLOY | ADMINISTER | FACTORY;
 *                                          from bit 64 on, the term in which they were set
 *   slot 1   uint256                       number of accounts with ADMINISTER
 *   slot 2   uint256                       restrictions: RESTRICT_SEND | RESTRICT_DEPLOY; 0: open ledger
 *   slot 3   uint256                       largest size of a new contract's code; 0: as in the genesis file
 *   slot 4   address                       the judge of transactions; 0: none
 *   slot 5   uint256                       the term: how often the network has replaced the administrators
 *
 * ADMINISTER counts only in the term in which it was set. So the network replaces any number of administrators at a
 * fixed cost, without knowing them.
 *
 * There is no constructor, because a genesis block writes the code and the slots. Invariants, which a genesis
 * block must satisfy and every call keeps:
 *
 *   1. Only the named bits are set.
 *   2. Slot 1 counts the accounts with ADMINISTER.
 *   3. The last administrator cannot be removed. Only {applyChange} gives a ledger its first one.
 *   4. An account with ADMINISTER also has SEND. Otherwise RESTRICT_SEND could lock out all administrators for ever.
 *
 * Changes take effect with the next transaction, also within the same block.
 */
contract Permissions {
    /// @notice The account may send transactions while RESTRICT_SEND is in force.
    uint256 public constant SEND = 1 << 0;
    /// @notice Transactions of the account may create contracts, also through factories, while RESTRICT_DEPLOY is in
    /// force.
    uint256 public constant DEPLOY = 1 << 1;
    /// @notice The account may change flags and restrictions.
    uint256 public constant ADMINISTER = 1 << 2;
    /// @notice The account is a contract that may create contracts for senders without DEPLOY.
    uint256 public constant FACTORY = 1 << 3;

    /// @notice Only accounts with SEND may send transactions.
    uint256 public constant RESTRICT_SEND = 1 << 0;
    /// @notice Only transactions sent by accounts with DEPLOY may create contracts.
    uint256 public constant RESTRICT_DEPLOY = 1 << 1;

    uint256 private constant _ALL_FLAGS = SEND | DEPLOY | ADMINISTER | FACTORY;
    uint256 private constant _ALL_RESTRICTIONS = RESTRICT_SEND | RESTRICT_DEPLOY;
    uint256 private constant _TERM_SHIFT = 64;
    /// @dev The origin of calls that the nodes make themselves, as in EIP-4788. Nobody has its key.
    address private constant _SYSTEM = 0xffffFFFfFFffffffffffffffFfFFFfffFFFfFFfE;

    /// @notice A change by the network's administrators. `blockNumber` and `index` make its transaction unique.
    struct Change {
        uint64 blockNumber;
        uint64 index;
        uint64 maxCodeSize; // 0: unchanged
        address[] administrators; // replace all others; empty: unchanged
        bool setsRestrictions;
        uint64 restrictions;
        bool setsJudge;
        address judge;
    }

    mapping(address account => uint256 flags) private _flags;
    uint256 private _administrators;
    uint256 private _restrictions;
    uint256 private _maxCodeSize;
    address private _judge;
    uint256 private _term;

    /// @notice `administrator` changed the flags of `account`.
    event PermissionsChanged(
        address indexed account, uint256 previousFlags, uint256 flags, address indexed administrator
    );

    /// @notice `administrator` changed the restrictions in force.
    event RestrictionsChanged(uint256 previousRestrictions, uint256 restrictions, address indexed administrator);

    /// @notice `administrator` named another judge of transactions. The zero address stands for none.
    event JudgeChanged(address previousJudge, address judge, address indexed administrator);

    /// @notice The network took ADMINISTER from all accounts. {PermissionsChanged} follows for the new administrators.
    event AdministratorsDismissed();

    /// @notice The network set the largest size of a new contract's code, in bytes.
    event MaxCodeSizeChanged(uint256 maxCodeSize);

    /// @notice `judge` has no code, so it would refuse every transaction.
    error PermissionsInvalidJudge(address judge);

    /// @notice The caller is not an administrator.
    error PermissionsUnauthorizedAccount(address account);

    /// @notice The zero address has no key, so it must not get flags or count as an administrator.
    error PermissionsInvalidAccount(address account);

    /// @notice `flags` has bits that are not SEND, DEPLOY, ADMINISTER or FACTORY.
    error PermissionsInvalidFlags(uint256 flags);

    /// @notice `restrictions` has bits that are not RESTRICT_SEND or RESTRICT_DEPLOY.
    error PermissionsInvalidRestrictions(uint256 restrictions);

    /// @notice `account` would have ADMINISTER without SEND (invariant 4).
    error PermissionsAdministratorMustSend(address account);

    /// @notice The change would leave no administrator (invariant 3).
    error PermissionsLastAdministrator();

    /// @notice The two arrays of a batch differ in length.
    error PermissionsInvalidBatch(uint256 accounts, uint256 flags);

    /// @dev Reverts with PermissionsUnauthorizedAccount unless the caller is an administrator, and with
    /// PermissionsLastAdministrator if the change leaves none. The latter is checked at the end, so that a batch may
    /// list the old and the new administrator in any order.
    modifier onlyAdministrator() {
        if (!isAdmin(msg.sender)) revert PermissionsUnauthorizedAccount(msg.sender);
        _;
        if (_administrators == 0) revert PermissionsLastAdministrator();
    }

    /**
     * @notice Adds `flags` to those of `account`. If the account has them already, nothing changes and no event is
     * emitted.
     *
     * Requirements: the caller is an administrator; `account` is not zero; `flags` are known; an account with
     * ADMINISTER also has SEND afterwards. Emits {PermissionsChanged}.
     */
    function grant(address account, uint256 flags) external onlyAdministrator {
        if (flags & ~_ALL_FLAGS != 0) revert PermissionsInvalidFlags(flags);
        _setFlags(account, permissionsOf(account) | flags);
    }

    /**
     * @notice Removes `flags` from `account`. If the account has none of them, nothing changes and no event is
     * emitted. An administrator steps down by revoking its own ADMINISTER.
     *
     * Requirements: the caller is an administrator; `account` is not zero; `flags` are known; an administrator
     * keeps SEND; another administrator remains. Emits {PermissionsChanged}.
     */
    function revoke(address account, uint256 flags) external onlyAdministrator {
        if (flags & ~_ALL_FLAGS != 0) revert PermissionsInvalidFlags(flags);
        _setFlags(account, permissionsOf(account) & ~flags);
    }

    /**
     * @notice Sets the flags of `account` to exactly `flags`.
     *
     * Requirements: as for {grant} and {revoke}. Emits {PermissionsChanged} if something changed.
     */
    function setPermissions(address account, uint256 flags) external onlyAdministrator {
        _setFlags(account, flags);
    }

    /**
     * @notice Sets the flags of `accounts[i]` to exactly `flags[i]`, in order, all or nothing. The caller may remove
     * its own ADMINISTER; the rest of the batch still applies.
     *
     * Requirements: as for {setPermissions}; the arrays have the same length. Emits {PermissionsChanged} for each
     * account that changed.
     */
    function setPermissionsBatch(address[] calldata accounts, uint256[] calldata flags) external onlyAdministrator {
        if (accounts.length != flags.length) revert PermissionsInvalidBatch(accounts.length, flags.length);
        for (uint256 i = 0; i < accounts.length; ++i) {
            _setFlags(accounts[i], flags[i]);
        }
    }

    /**
     * @notice Puts exactly `restrictions` in force; 0 opens the ledger. Administrators can always undo it
     * (invariant 4).
     *
     * Requirements: the caller is an administrator; `restrictions` are known. Emits {RestrictionsChanged} if
     * something changed.
     */
    function setRestrictions(uint256 restrictions_) external onlyAdministrator {
        _setRestrictions(restrictions_);
    }

    /**
     * @notice Names the contract that the nodes ask about each transaction; the zero address names none. It has Besu's
     * `transactionAllowed(address sender, address target, uint256 value, uint256 gasPrice, uint256 gasLimit,
     * bytes payload) returns (bool)`. It also judges the transactions of administrators.
     *
     * Requirements: the caller is an administrator; `judge_` has code. Emits {JudgeChanged} if something changed.
     */
    function setJudge(address judge_) external onlyAdministrator {
        if (judge_ != address(0) && judge_.code.length == 0) revert PermissionsInvalidJudge(judge_);
        _setJudge(judge_);
    }

    /**
     * @notice Applies what the network's administrators have signed with `ledgerd log reconfigure`.
     *
     * Requirements: the nodes make the call, in a system transaction.
     */
    function applyChange(Change calldata change) external {
        if (tx.origin != _SYSTEM) revert PermissionsUnauthorizedAccount(msg.sender);
        if (change.maxCodeSize != 0) {
            _maxCodeSize = change.maxCodeSize;
            emit MaxCodeSizeChanged(change.maxCodeSize);
        }
        if (change.administrators.length != 0) {
            ++_term;
            _administrators = 0;
            emit AdministratorsDismissed();
        }
        for (uint256 i = 0; i < change.administrators.length; ++i) {
            address account = change.administrators[i];
            _setFlags(account, permissionsOf(account) | SEND | ADMINISTER);
        }
        if (change.setsRestrictions) _setRestrictions(change.restrictions);
        if (change.setsJudge) _setJudge(change.judge);
    }

    /// @notice The flags of `account`. They only have an effect while a restriction is in force.
    function permissionsOf(address account) public view returns (uint256) {
        uint256 stored = _flags[account];
        return stored & (stored >> _TERM_SHIFT == _term ? _ALL_FLAGS : _ALL_FLAGS & ~ADMINISTER);
    }

    /// @notice Whether `account` may send transactions now.
    function maySend(address account) external view returns (bool) {
        return _restrictions & RESTRICT_SEND == 0 || _flags[account] & SEND != 0;
    }

    /// @notice Whether transactions sent by `account` may create contracts now. Says nothing about {maySend}.
    function mayDeploy(address account) external view returns (bool) {
        return _restrictions & RESTRICT_DEPLOY == 0 || _flags[account] & DEPLOY != 0;
    }

    /// @notice Whether `account` may change flags and restrictions.
    function isAdmin(address account) public view returns (bool) {
        return permissionsOf(account) & ADMINISTER != 0;
    }

    /// @notice The number of administrators. The genesis block and the events tell their addresses.
    function administrators() external view returns (uint256) {
        return _administrators;
    }

    /// @notice The restrictions in force.
    function restrictions() external view returns (uint256) {
        return _restrictions;
    }

    /// @notice The judge of transactions, or the zero address.
    function judge() external view returns (address) {
        return _judge;
    }

    function _setRestrictions(uint256 restrictions_) private {
        if (restrictions_ & ~_ALL_RESTRICTIONS != 0) revert PermissionsInvalidRestrictions(restrictions_);
        uint256 previous = _restrictions;
        if (restrictions_ == previous) return;
        _restrictions = restrictions_;
        emit RestrictionsChanged(previous, restrictions_, msg.sender);
    }

    function _setJudge(address judge_) private {
        if (judge_ == _judge) return;
        emit JudgeChanged(_judge, judge_, msg.sender);
        _judge = judge_;
    }

    /// @dev The only writer of slot 0.
    function _setFlags(address account, uint256 flags) private {
        if (account == address(0)) revert PermissionsInvalidAccount(account);
        if (flags & ~_ALL_FLAGS != 0) revert PermissionsInvalidFlags(flags);
        if (flags & ADMINISTER != 0 && flags & SEND == 0) revert PermissionsAdministratorMustSend(account);

        uint256 previous = permissionsOf(account);
        if (flags == previous) return;
        _flags[account] = flags == 0 ? 0 : flags | (_term << _TERM_SHIFT);

        bool was = previous & ADMINISTER != 0;
        bool is_ = flags & ADMINISTER != 0;
        if (is_ && !was) ++_administrators;
        if (was && !is_) --_administrators;

        emit PermissionsChanged(account, previous, flags, msg.sender);
    }
}
