// SPDX-License-Identifier: MIT
pragma solidity 0.8.39;

/**
 * @title Permissions
 * @notice Stores which accounts may send transactions, create contracts, and administer this contract. The
 * genesis block has it at 0x0000000000000000000000000000001Ed6E40001.
 *
 * @dev Nodes read the storage of this contract directly at the turn of each transaction, without calling it. The
 * layout is therefore part of the protocol and never changes. A base contract must not have storage.
 *
 *   slot 0   mapping(address => uint256)   flags of an account: SEND | DEPLOY | ADMINISTER | FACTORY | ADMINISTER_OWN;
 *                                          from bit 64 on, the term in which they were set; from bit 128 on, the
 *                                          account's group; bit 192, if all flags were revoked
 *   slot 1   uint256                       number of accounts with ADMINISTER
 *   slot 2   uint256                       restrictions: RESTRICT_SEND | RESTRICT_DEPLOY; 0: open ledger
 *   slot 3   uint256                       largest size of a new contract's code; 0: as in the genesis file
 *   slot 4   address                       the judge of transactions; 0: none
 *   slot 5   uint256                       the term: how often the network has replaced the administrators
 *   slot 6   uint256                       the number of the newest group
 *   slot 7   uint256                       the group of the accounts without an organisation
 *   slot 8   mapping(uint256 => Group)     the groups
 *   slot 9   mapping(string => uint256)    the group of each organisation
 *
 * ADMINISTER counts only in the term in which it was set. So the network replaces any number of administrators at a
 * fixed cost, without knowing them. Likewise, the accounts of an organisation are a group, and one write ends the flags
 * of them all. No number of a group is used twice.
 *
 * An "administrator" has ADMINISTER, and governs the whole chain. An account with ADMINISTER_OWN may also call {grant},
 * {revoke}, {setPermissions} and {setPermissionsBatch}, but gives only SEND and DEPLOY, and only to accounts of its
 * organisation and to new accounts, which thereby join it.
 *
 * There is no constructor, because a genesis block writes the code and the slots. Invariants, which a genesis
 * block must satisfy and every call keeps:
 *
 *   1. Only the named bits are set.
 *   2. Slot 1 counts the accounts with ADMINISTER.
 *   3. Only {applyChange} removes the last administrator, gives a ledger its first one, or changes an account with
 *      ADMINISTER_OWN.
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
    /// @notice The account may grant and revoke SEND and DEPLOY for the accounts of its organisation.
    uint256 public constant ADMINISTER_OWN = 1 << 4;

    /// @notice Only accounts with SEND may send transactions.
    uint256 public constant RESTRICT_SEND = 1 << 0;
    /// @notice Only transactions sent by accounts with DEPLOY may create contracts.
    uint256 public constant RESTRICT_DEPLOY = 1 << 1;

    uint256 private constant _ALL_FLAGS = SEND | DEPLOY | ADMINISTER | FACTORY;
    uint256 private constant _ALL_RESTRICTIONS = RESTRICT_SEND | RESTRICT_DEPLOY;
    uint256 private constant _TERM_SHIFT = 64;
    uint256 private constant _GROUP_SHIFT = 128;
    /// @dev Keeps a revoked account from looking new, so that no other organisation can permit it again.
    uint256 private constant _REVOKED = 1 << 192;
    /// @dev The origin of calls that the nodes make themselves, as in EIP-4788. Nobody has its key.
    address private constant _SYSTEM = 0xffffFFFfFFffffffffffffffFfFFFfffFFFfFFfE;

    /// @notice A change by the network's administrators. `blockNumber` and `index` make its transaction unique.
    struct Change {
        uint64 blockNumber;
        uint64 index;
        uint64 maxCodeSize; // 0: unchanged
        bool dismissesAll; // takes ADMINISTER from all accounts
        address[] dismissed; // lose ADMINISTER and ADMINISTER_OWN
        Handover[] handovers;
        Assignment[] assignments;
        address[] administrators; // get SEND and ADMINISTER
        bool setsRestrictions;
        uint64 restrictions;
        bool setsJudge;
        address judge;
    }

    /// @notice All accounts of an organisation go to another one.
    struct Handover {
        string from; // "": the accounts without an organisation
        string to; // "": they count as new accounts
        bool revokes; // they lose their flags; may only be false from "" to an organisation
    }

    /// @notice An account gets exactly these flags and this organisation; "" is none.
    struct Assignment {
        address account;
        uint64 flags;
        string organisation;
    }

    struct Group {
        uint64 heir; // the group that has got the accounts; 0: none
        bool revoked;
        string organisation;
    }

    mapping(address account => uint256 flags) private _flags;
    uint256 private _administrators;
    uint256 private _restrictions;
    uint256 private _maxCodeSize;
    address private _judge;
    uint256 private _term;
    uint256 private _newestGroup;
    uint256 private _unowned;
    mapping(uint256 number => Group) private _groups;
    mapping(string organisation => uint256 number) private _groupOf;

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

    /// @notice `account` now belongs to `organisation`; "" is none.
    event AccountAssigned(address indexed account, string organisation);

    /// @notice The network applied a {Handover}. No event follows for the single accounts.
    event AccountsHandedOver(string from, string to, bool revoked);

    /// @notice The network set the largest size of a new contract's code, in bytes.
    event MaxCodeSizeChanged(uint256 maxCodeSize);

    /// @notice `judge` has no code, so it would refuse every transaction.
    error PermissionsInvalidJudge(address judge);

    /// @notice The caller is not an administrator.
    error PermissionsUnauthorizedAccount(address account);

    /// @notice `account` belongs to `organisation`, which is not the caller's; "" is none.
    error PermissionsForeignAccount(address account, string organisation);

    /// @notice The change is beyond the powers of an organisation, or concerns an account with ADMINISTER_OWN.
    error PermissionsNeedsNetwork();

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

    modifier onlyAdministrator() {
        if (_caller() & ADMINISTER == 0) revert PermissionsNeedsNetwork();
        _;
    }

    /// @dev Checks at the end, so that a batch may list the old and the new administrator in any order.
    modifier keepsAdministrator() {
        bool had = _administrators != 0;
        _;
        if (had && _administrators == 0) revert PermissionsLastAdministrator();
    }

    /**
     * @notice Adds `flags` to those of `account`. If the account has them already, nothing changes and no event is
     * emitted.
     *
     * Requirements: the caller administers `account`, which is not zero; `flags` are known; an account with
     * ADMINISTER also has SEND afterwards. Emits {PermissionsChanged}.
     */
    function grant(address account, uint256 flags) external keepsAdministrator {
        _change(_caller(), account, permissionsOf(account) | _valid(flags));
    }

    /**
     * @notice Removes `flags` from `account`. If the account has none of them, nothing changes and no event is
     * emitted. An administrator steps down by revoking its own ADMINISTER.
     *
     * Requirements: the caller administers `account`, which is not zero; `flags` are known; an administrator
     * keeps SEND; another administrator remains. Emits {PermissionsChanged}.
     */
    function revoke(address account, uint256 flags) external keepsAdministrator {
        // Without ADMINISTER_OWN, so that revoking ADMINISTER from such an account fails, and does not seem to work.
        _change(_caller(), account, permissionsOf(account) & ~(_valid(flags) | ADMINISTER_OWN));
    }

    /**
     * @notice Sets the flags of `account` to exactly `flags`.
     *
     * Requirements: as for {grant} and {revoke}. Emits {PermissionsChanged} if something changed.
     */
    function setPermissions(address account, uint256 flags) external keepsAdministrator {
        _change(_caller(), account, _valid(flags));
    }

    /**
     * @notice Sets the flags of `accounts[i]` to exactly `flags[i]`, in order, all or nothing. The caller may remove
     * its own ADMINISTER; the rest of the batch still applies.
     *
     * Requirements: as for {setPermissions}; the arrays have the same length. Emits {PermissionsChanged} for each
     * account that changed.
     */
    function setPermissionsBatch(address[] calldata accounts, uint256[] calldata flags) external keepsAdministrator {
        uint256 caller = _caller();
        if (accounts.length != flags.length) revert PermissionsInvalidBatch(accounts.length, flags.length);
        for (uint256 i = 0; i < accounts.length; ++i) {
            _change(caller, accounts[i], _valid(flags[i]));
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
     * Requirements: the nodes make the call, in a system transaction. A failure would stop the chain, so the cost
     * depends only on the size of `change`.
     */
    function applyChange(Change calldata change) external {
        if (tx.origin != _SYSTEM) revert PermissionsUnauthorizedAccount(msg.sender);
        if (change.maxCodeSize != 0) {
            _maxCodeSize = change.maxCodeSize;
            emit MaxCodeSizeChanged(change.maxCodeSize);
        }
        if (change.dismissesAll) {
            ++_term;
            _administrators = 0;
            emit AdministratorsDismissed();
        }
        for (uint256 i = 0; i < change.dismissed.length; ++i) {
            address account = change.dismissed[i];
            uint256 flags = permissionsOf(account);
            if (flags != 0) _store(account, flags & ~(ADMINISTER | ADMINISTER_OWN), _storedGroup(account));
        }
        for (uint256 i = 0; i < change.handovers.length; ++i) {
            _handOver(change.handovers[i]);
        }
        for (uint256 i = 0; i < change.assignments.length; ++i) {
            Assignment calldata assignment = change.assignments[i];
            _store(assignment.account, assignment.flags, _ensureGroup(assignment.organisation));
        }
        for (uint256 i = 0; i < change.administrators.length; ++i) {
            address account = change.administrators[i];
            uint256 flags = permissionsOf(account);
            _store(account, flags | SEND | ADMINISTER, flags == 0 ? _unowned : _storedGroup(account));
        }
        if (change.setsRestrictions) _setRestrictions(change.restrictions);
        if (change.setsJudge) _setJudge(change.judge);
    }

    /// @notice The flags of `account`. They only have an effect while a restriction is in force.
    function permissionsOf(address account) public view returns (uint256) {
        uint256 stored = _flags[account];
        uint256 flags = stored & (_ALL_FLAGS | ADMINISTER_OWN);
        // An administrator outlasts its group until the end of the term, which keeps invariant 2.
        if (flags & ADMINISTER != 0 && uint64(stored >> _TERM_SHIFT) == _term) return flags;
        Group storage group = _groups[_storedGroup(account)];
        // One step is enough: an heir is an organisation, and those are never handed over with their flags.
        return group.revoked || (group.heir != 0 && _groups[group.heir].revoked) ? 0 : flags & ~ADMINISTER;
    }

    /// @notice The name of the organisation that `account` belongs to, or "".
    function organisationOf(address account) external view returns (string memory) {
        return _groups[_owner(account, _unowned)].organisation;
    }

    /// @notice Whether `account` may send transactions now.
    function maySend(address account) external view returns (bool) {
        return _restrictions & RESTRICT_SEND == 0 || permissionsOf(account) & SEND != 0;
    }

    /// @notice Whether transactions sent by `account` may create contracts now. Says nothing about {maySend}.
    function mayDeploy(address account) external view returns (bool) {
        return _restrictions & RESTRICT_DEPLOY == 0 || permissionsOf(account) & DEPLOY != 0;
    }

    /// @notice Whether `account` administers the whole chain.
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

    /// @dev The flags of the caller, which must administer the chain or an organisation.
    function _caller() private view returns (uint256 flags) {
        flags = permissionsOf(msg.sender);
        if (flags & (ADMINISTER | ADMINISTER_OWN) == 0) revert PermissionsUnauthorizedAccount(msg.sender);
    }

    function _valid(uint256 flags) private pure returns (uint256) {
        if (flags & ~_ALL_FLAGS != 0) revert PermissionsInvalidFlags(flags);
        return flags;
    }

    function _storedGroup(address account) private view returns (uint256) {
        return uint64(_flags[account] >> _GROUP_SHIFT);
    }

    /// @dev The group that has `account` after all handovers, or `ifNew`.
    function _owner(address account, uint256 ifNew) private view returns (uint256 group) {
        if (_flags[account] == 0) return ifNew;
        group = _storedGroup(account);
        while (_groups[group].heir != 0) group = _groups[group].heir;
        if (_groups[group].revoked) return ifNew;
    }

    function _ensureGroup(string calldata organisation) private returns (uint256 group) {
        if (bytes(organisation).length == 0) return _unowned;
        group = _groupOf[organisation];
        if (group != 0) return group;
        group = _groupOf[organisation] = ++_newestGroup;
        _groups[group].organisation = organisation;
    }

    function _handOver(Handover calldata handover) private {
        Group storage group = _groups[_ensureGroup(handover.from)];
        if (bytes(handover.from).length == 0) _unowned = ++_newestGroup;
        else delete _groupOf[handover.from];
        if (bytes(handover.to).length != 0) group.heir = uint64(_ensureGroup(handover.to));
        group.revoked = handover.revokes;
        emit AccountsHandedOver(handover.from, handover.to, handover.revokes);
    }

    /// @dev Sets the flags of `account` for a caller that had the flags `caller` when its call began.
    function _change(uint256 caller, address account, uint256 flags) private {
        if (account == address(0)) revert PermissionsInvalidAccount(account);
        uint256 previous = permissionsOf(account);
        uint256 own = caller & ADMINISTER_OWN != 0 ? _storedGroup(msg.sender) : _unowned;
        uint256 group = _owner(account, own);
        if (caller & ADMINISTER == 0) {
            if (group != own) revert PermissionsForeignAccount(account, _groups[group].organisation);
            // A factory serves the senders of all organisations, so it would lift RESTRICT_DEPLOY for them.
            if ((flags | previous) & ADMINISTER != 0 || flags & ~previous & FACTORY != 0) revert PermissionsNeedsNetwork();
        }
        if (flags == previous) return;
        if (previous & ADMINISTER_OWN != 0) revert PermissionsNeedsNetwork();
        if (flags & ADMINISTER != 0 && flags & SEND == 0) revert PermissionsAdministratorMustSend(account);
        _store(account, flags, group);
    }

    /// @dev The only writer of slot 0.
    function _store(address account, uint256 flags, uint256 group) private {
        uint256 previous = permissionsOf(account);
        if (group != _storedGroup(account)) emit AccountAssigned(account, _groups[group].organisation);
        _flags[account] = (flags == 0 ? _REVOKED : flags) | (_term << _TERM_SHIFT) | (group << _GROUP_SHIFT);
        if (flags == previous) return;

        bool was = previous & ADMINISTER != 0;
        bool is_ = flags & ADMINISTER != 0;
        if (is_ && !was) ++_administrators;
        if (was && !is_ && _administrators != 0) --_administrators; // a handwritten genesis may have miscounted

        emit PermissionsChanged(account, previous, flags, msg.sender);
    }
}
