-- +goose Up
CREATE TABLE post (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, title text NOT NULL, slug text);

-- +goose StatementBegin
CREATE FUNCTION set_slug() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  NEW.slug := regexp_replace(lower(NEW.title), '\W+', '-', 'g');
  RETURN NEW;
END $$;
-- +goose StatementEnd

CREATE TRIGGER set_slug BEFORE INSERT ON post FOR EACH ROW EXECUTE FUNCTION set_slug();
