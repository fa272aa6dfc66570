const { expect } = require('chai')
const { ethers } = require('hardhat')
const helpers = require('@nomicfoundation/hardhat-network-helpers')

require('../hardhat-suite.cjs')({ ethers, helpers, expect })
