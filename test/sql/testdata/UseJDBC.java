import java.math.BigDecimal;
import java.sql.*;
import java.time.*;
import java.util.*;

/** What an application does with JDBC. The output must be the same from PostgreSQL. */
class UseJDBC {
    public static void main(String[] args) throws SQLException {
        try (Connection c = DriverManager.getConnection(args[0])) {
            fill(c);
            read(c);
            fetchInParts(c);
            change(c);
            describe(c);
            browse(c);
            c.createStatement().execute("DROP TABLE goods");
        }
    }

    static void fill(Connection c) throws SQLException {
        c.createStatement().execute("CREATE TABLE goods (id serial PRIMARY KEY, name varchar(20) NOT NULL, price numeric(10,2), made timestamptz, sold boolean, weight double precision)");
        String sql = "INSERT INTO goods (name, price, made, sold, weight) VALUES (?, ?, ?, ?, ?)";
        try (PreparedStatement insert = c.prepareStatement(sql, Statement.RETURN_GENERATED_KEYS)) {
            insert.setString(1, "book");
            insert.setBigDecimal(2, new BigDecimal("12.5"));
            insert.setObject(3, OffsetDateTime.of(2026, 12, 24, 12, 0, 0, 0, ZoneOffset.UTC));
            insert.setBoolean(4, true);
            insert.setDouble(5, 0.25);
            insert.executeUpdate();
            ResultSet keys = insert.getGeneratedKeys();
            keys.next();
            System.out.println("key " + keys.getInt("id"));
            for (int i = 0; i < 24; i++) {
                insert.setString(1, "pen " + i);
                insert.setBigDecimal(2, new BigDecimal(i));
                insert.setNull(3, Types.TIMESTAMP_WITH_TIMEZONE);
                insert.setBoolean(4, i % 2 == 0);
                insert.setDouble(5, i / 2.0);
                insert.addBatch();
            }
            System.out.println("batch " + Arrays.stream(insert.executeBatch()).sum());
        }
    }

    static void read(Connection c) throws SQLException {
        // The driver prepares a statement on the server after its fifth use, and then reads binary values.
        try (PreparedStatement one = c.prepareStatement("SELECT id, name, price, made, sold, weight FROM goods WHERE id = ?")) {
            for (int i = 0; i < 7; i++) {
                one.setInt(1, 1);
                ResultSet r = one.executeQuery();
                r.next();
                if (i == 0 || i == 6) {
                    System.out.println(r.getInt(1) + " " + r.getString(2) + " " + r.getBigDecimal(3).stripTrailingZeros() + " "
                        + r.getObject(4, OffsetDateTime.class).toInstant() + " " + r.getBoolean(5) + " " + r.getDouble(6));
                }
            }
        }
        try (PreparedStatement some = c.prepareStatement("SELECT count(*) FROM goods WHERE id = ANY (?)")) {
            some.setArray(1, c.createArrayOf("int4", new Integer[] {1, 2, 99}));
            ResultSet r = some.executeQuery();
            r.next();
            System.out.println("of three " + r.getLong(1));
        }
    }

    /** A fetch size needs a transaction. Changes on the way do not show in the result. */
    static void fetchInParts(Connection c) throws SQLException {
        c.setAutoCommit(false);
        try (Statement s = c.createStatement(); Statement other = c.createStatement()) {
            s.setFetchSize(10);
            ResultSet r = s.executeQuery("SELECT id FROM goods ORDER BY id");
            int sum = 0, rows = 0;
            while (r.next()) {
                sum += r.getInt(1);
                if (++rows == 5) {
                    other.executeUpdate("DELETE FROM goods WHERE id > 15");
                }
            }
            System.out.println("fetched " + rows + " " + sum);
        }
        c.rollback();
        c.setAutoCommit(true);
    }

    static void change(Connection c) throws SQLException {
        c.setAutoCommit(false);
        c.setTransactionIsolation(Connection.TRANSACTION_SERIALIZABLE);
        Savepoint before = c.setSavepoint();
        try (Statement s = c.createStatement()) {
            s.executeUpdate("UPDATE goods SET name = NULL");
        } catch (SQLException e) {
            System.out.println("refused " + e.getSQLState());
            c.rollback(before);
        }
        try (Statement s = c.createStatement()) {
            System.out.println("changed " + s.executeUpdate("UPDATE goods SET price = price + 1 WHERE sold"));
        }
        c.commit();
        c.setAutoCommit(true);
    }

    /** The calls for which DBeaver and Metabase rely on the driver. */
    static void browse(Connection c) throws SQLException {
        DatabaseMetaData m = c.getMetaData();
        List<String> keywords = List.of(m.getSQLKeywords().split(","));
        System.out.println("keywords " + keywords.contains("returning") + " " + keywords.contains("select"));
        try (ResultSet r = m.getSchemas(null, "pub%")) {
            while (r.next()) System.out.println("schema " + r.getString("TABLE_SCHEM"));
        }
        try (ResultSet r = m.getTypeInfo()) {
            while (r.next()) if (r.getString("TYPE_NAME").equals("numeric")) System.out.println("numeric " + r.getInt("DATA_TYPE"));
        }
        String sql = "SELECT i.indkey, k.conkey, k.contype, t.typinput FROM pg_index i, pg_constraint k, pg_type t"
            + " WHERE k.conindid = i.indexrelid AND k.conname = 'goods_pkey' AND t.typname = 'int4'";
        Set<String> answers = new TreeSet<>();
        try (PreparedStatement s = c.prepareStatement(sql)) {
            for (int i = 0; i < 7; i++) { // the driver changes to binary formats after five runs
                ResultSet r = s.executeQuery();
                r.next();
                answers.add(r.getObject(1) + " " + Arrays.toString((Object[]) r.getArray(2).getArray()) + " " + r.getObject(3) + " " + r.getObject(4));
            }
        }
        System.out.println(answers);
    }

    static void describe(Connection c) throws SQLException {
        DatabaseMetaData m = c.getMetaData();
        try (ResultSet r = m.getTables(null, "public", "goods", new String[] {"TABLE"})) {
            while (r.next()) System.out.println("table " + r.getString("TABLE_NAME"));
        }
        try (ResultSet r = m.getColumns(null, "public", "goods", "%")) {
            while (r.next()) System.out.println(r.getString("COLUMN_NAME") + " " + r.getString("TYPE_NAME") + " " + r.getString("IS_NULLABLE"));
        }
        c.createStatement().execute("CREATE TABLE sales (good int CONSTRAINT sold REFERENCES goods ON DELETE CASCADE, day date)");
        try (ResultSet r = m.getPrimaryKeys(null, "public", "goods")) {
            while (r.next()) System.out.println(r.getString("PK_NAME") + " " + r.getString("COLUMN_NAME"));
        }
        try (ResultSet r = m.getIndexInfo(null, "public", "goods", false, false)) {
            while (r.next()) System.out.println(r.getString("INDEX_NAME") + " " + r.getString("COLUMN_NAME") + " " + r.getBoolean("NON_UNIQUE"));
        }
        try (ResultSet r = m.getImportedKeys(null, "public", "sales")) {
            while (r.next()) System.out.println(r.getString("FK_NAME") + " " + r.getString("FKCOLUMN_NAME") + " " + r.getString("PKTABLE_NAME") + " " + r.getInt("DELETE_RULE"));
        }
        c.createStatement().execute("DROP TABLE sales");
    }
}
