<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>ledgerd</groupId>
  <artifactId>programs</artifactId>
  <version>0</version>
  <dependencies>
    <!-- The last release for Java 17, which Debian 12 has. -->
    <dependency>
      <groupId>org.web3j</groupId>
      <artifactId>core</artifactId>
      <version>4.12.3</version>
    </dependency>
  </dependencies>
</project>
